/* The C version of the handlers that the runner contract tests use. sync_handlers.py has the Python version. */
#include <signal.h>
#include <stdio.h>
#include <time.h>
#include <unistd.h>

#include "quorate.h"

#define LIMIT_S 0.3

QUORATE_HANDLERS {
    {.name = "echo"},
    {.name = "join"},
    {.name = "nothing"},
    {.name = "about"},
    {.name = "traced"},
    {.name = "fail"},
    {.name = "come_back"},
    {.name = "unsendable"},
    {.name = "swell"},
    {.name = "crash"},
    {.name = "wait"},
    {.name = "alone", .max_running = 1},
    {.name = "limited", .timeout_s = LIMIT_S},
    {.name = "finish", .timeout_s = LIMIT_S},
    {.name = "deaf", .timeout_s = LIMIT_S},
    {.name = "stubborn"},
    {.name = "look_up"},
    {.name = "report"},
    {.name = "speak"},
    {.name = "burn"},
    {.name = "nap"},
    {.name = "pay", .guarantee = "exactly-once", .has_check = 1, .settle_s = 0.1},
    {0},
};

static int is(const char *name, const char *other) { return !strcmp(name, other); }

static void sleep_ms(double for_ms) {
    struct timespec time = {(time_t)(for_ms / 1000), (long)(for_ms * 1e6) % 1000000000};
    nanosleep(&time, NULL);
}

static double cpu_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
    return (double)now.tv_sec * 1e3 + (double)now.tv_nsec / 1e6;
}

static void burn(double for_ms) {
    double end = cpu_ms() + for_ms;
    while (cpu_ms() < end) continue;
}

/* Copies an argument into `text` as a NUL-terminated string, which is empty if the argument is missing. */
static char *text_of(const uint8_t *in, size_t in_size, size_t index, const char *name, char *text, size_t capacity) {
    size_t length = 0;
    const char *data = quorate_data(quorate_argument(in, in_size, index, name), &length);
    snprintf(text, capacity, "%.*s", data ? (int)length : 0, data ? data : "");
    return text;
}

static void touch(const char *path) {
    FILE *file = fopen(path, "w");
    if (file) fclose(file);
}

int quorate_run(const char *name, const uint8_t *in, size_t in_size, uint8_t **out, size_t *out_size, quorate_context *context) {
    char first[1000], second[1000], both[2100];
    if (is(name, "echo")) {
        quorate_value value = quorate_argument(in, in_size, 0, "value");
        return quorate_give(out, out_size, QUORATE_ENCODED, value.bytes, value.size);
    }
    if (is(name, "join")) {
        if (!quorate_argument(in, in_size, 1, "right").size) {
            quorate_give(out, out_size, QUORATE_MESSAGE, "the argument right is missing", 29);
            return QUORATE_NEVER;
        }
        text_of(in, in_size, 0, "left", first, sizeof first);
        text_of(in, in_size, 1, "right", second, sizeof second);
        int length = snprintf(both, sizeof both, "%s-%s", first, second);
        return quorate_give(out, out_size, QUORATE_TEXT, both, (size_t)length);
    }
    if (is(name, "about")) {
        uint8_t encoded[200] = {0x94, 0xcf};
        for (int each = 0; each < 8; each++) encoded[2 + each] = (uint8_t)(context->key >> (56 - 8 * each));
        encoded[10] = (uint8_t)context->attempt;
        int length = snprintf((char *)encoded + 12, 150, "%s", name);
        encoded[11] = (uint8_t)(0xa0 | length);
        encoded[12 + length] = (uint8_t)(0xa0 | strlen(context->kind));
        strcpy((char *)encoded + 13 + length, context->kind);
        return quorate_give(out, out_size, QUORATE_ENCODED, encoded, 13 + (size_t)length + strlen(context->kind));
    }
    if (is(name, "traced")) return quorate_give(out, out_size, QUORATE_TEXT, context->trace, strlen(context->trace));
    if (is(name, "fail")) {
        text_of(in, in_size, 0, "message", first, sizeof first);
        return quorate_give(out, out_size, QUORATE_MESSAGE, first, strlen(first));
    }
    if (is(name, "come_back")) {
        context->after_s = quorate_number(quorate_argument(in, in_size, 0, "after_s"), 0);
        return QUORATE_LATER;
    }
    if (is(name, "unsendable")) return quorate_give(out, out_size, QUORATE_ENCODED, "\xc1", 1);
    if (is(name, "swell")) {
        size_t size = (size_t)quorate_number(quorate_argument(in, in_size, 0, "size_bytes"), 0);
        char *zeros = calloc(1, size);
        int status = quorate_give(out, out_size, QUORATE_BYTES, zeros, size);
        free(zeros);
        return status;
    }
    if (is(name, "crash")) raise(SIGSEGV);
    if (is(name, "limited")) {
        while (!context->is_cancelled) sleep_ms(1);
        return QUORATE_FAILED;
    }
    if (is(name, "finish")) {
        while (!context->is_cancelled) sleep_ms(1);
        return quorate_give(out, out_size, QUORATE_TEXT, "finished", 8);
    }
    if (is(name, "wait") || is(name, "alone") || is(name, "deaf") || is(name, "stubborn")) {
        int is_cancellable = is(name, "wait") || is(name, "alone");
        touch(text_of(in, in_size, 0, "started", first, sizeof first));
        text_of(in, in_size, 1, "go", second, sizeof second);
        while (access(second, F_OK) && !(is_cancellable && context->is_cancelled)) sleep_ms(2);
        return is_cancellable && context->is_cancelled ? QUORATE_FAILED : QUORATE_DONE;
    }
    if (is(name, "look_up")) {
        touch(text_of(in, in_size, 0, "started", first, sizeof first));
        while (!context->is_cancelled) sleep_ms(1);
        snprintf(second, sizeof second, "%.900s.stopped", first);
        touch(second);
    }
    if (is(name, "report")) {
        context->progress(1, 3, "one of three");
        text_of(in, in_size, 0, "go", first, sizeof first);
        while (access(first, F_OK)) sleep_ms(2);
    }
    if (is(name, "speak")) {
        snprintf(second, sizeof second, "logged %.900s", text_of(in, in_size, 0, "text", first, sizeof first));
        context->log(second);
    }
    if (is(name, "burn") || is(name, "nap")) {
        quorate_value for_ms = quorate_argument(in, in_size, 0, "for_ms");
        if (is(name, "nap")) sleep_ms(quorate_number(for_ms, 0));
        else burn(quorate_number(for_ms, 0));
        return quorate_give(out, out_size, QUORATE_ENCODED, for_ms.bytes, for_ms.size);
    }
    return QUORATE_DONE;
}

int quorate_check(const char *name, const uint8_t *in, size_t in_size, quorate_context *context) {
    char answer[20];
    (void)name;
    (void)context;
    text_of(in, in_size, 0, "said", answer, sizeof answer);
    return is(answer, "yes") ? QUORATE_HAPPENED : is(answer, "no") ? QUORATE_DID_NOT : QUORATE_UNKNOWN;
}

void quorate_free(uint8_t *out) { free(out); }
