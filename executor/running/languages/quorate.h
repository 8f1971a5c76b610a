/* The C API for Quorate handlers. Any language that can build a shared library with C functions can use it.
 *
 * A library defines QUORATE_HANDLERS, quorate_run and quorate_free. If a handler has a check, the library also defines
 * quorate_check. For example:
 *
 *     #include "quorate.h"
 *
 *     QUORATE_HANDLERS { {.name = "greet", .timeout_s = 10}, {0} };
 *
 *     int quorate_run(const char *name, const uint8_t *in, size_t in_size, uint8_t **out, size_t *out_size, quorate_context *context) {
 *         size_t length;
 *         const char *who = quorate_data(quorate_argument(in, in_size, 0, "who"), &length);
 *         return who ? quorate_give(out, out_size, QUORATE_TEXT, who, length) : QUORATE_NEVER;
 *     }
 *
 *     void quorate_free(uint8_t *out) { free(out); }
 *
 * Build the library and load it:
 *
 *     cc -shared -fPIC -o greet.so greet.c
 *     quorate node --native greet.so
 *
 * The library runs in dedicated worker processes. Each process runs one task at a time, always on the same thread, so
 * your code does not need to be thread-safe. A crash uses up one attempt of the task that was running.
 *
 * Arguments and results are encoded as MessagePack. The helper functions below read numbers, strings and bytes, and
 * write strings and bytes. Use a MessagePack library for other types.
 */
#ifndef QUORATE_H
#define QUORATE_H

#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#ifdef __cplusplus
extern "C" {
#endif

#define QUORATE_ABI 2

/* cdef: from here */
/* The declaration of a handler. Fields that are omitted, NULL or 0 take their defaults. The options have the same
 * meaning as those of @handler in Python. */
typedef struct quorate_handler {
    const char *name;       /* name under which tasks are submitted */
    const char *lane;       /* "cpu-short", "cpu-long", "io-short" or "io-long"; default: chosen by measurement */
    const char *guarantee;  /* "at-least-once", "exactly-once" (needs has_check) or "at-most-once"; default: the cluster's */
    const char *version;    /* version string that is reported to the node; default: "1" */
    double timeout_s;       /* time limit: context->is_cancelled is then set, and the process is killed 5 seconds later */
    int max_running;        /* concurrency limit on each node; default: no limit */
    int max_attempts;       /* maximum number of attempts, including the first; default: 10 */
    int has_check;          /* nonzero if quorate_check supports this handler */
    int is_fencing;         /* nonzero if the target system rejects a second effect with the same key */
    double settle_s;        /* without is_fencing: seconds to wait for a late effect before checking; default: 60 */
} quorate_handler;

/* The context of the current run. It is valid only during the call that receives it. */
typedef struct quorate_context {
    uint64_t key;               /* the task's unique ID, the same in every attempt */
    uint32_t attempt;           /* attempt number; starts at 1 and increases */
    volatile int is_cancelled;  /* nonzero once the task is cancelled or has timed out; poll it in long loops */
    double after_s;             /* delay in seconds; set it before you return QUORATE_LATER */
    const char *kind;           /* the `kind` option of the submit, or "" */
    void (*progress)(double done, double total, const char *note); /* reports progress; total < 0 means unknown */
    void (*log)(const char *line);                                 /* saves a line with the task; stdout is not saved */
    const char *trace;          /* W3C traceparent of the submit, or "" if the submit was not traced */
} quorate_context;

/* Return values of quorate_run. With any value except QUORATE_DONE, `*out` is a plain-text error message or NULL. */
enum {
    QUORATE_DONE = 0,   /* success; `*out` is the result as MessagePack, or NULL for no result */
    QUORATE_FAILED = 1, /* failure; the task is retried according to its retry policy */
    QUORATE_NEVER = 2,  /* permanent failure; the task is not retried */
    QUORATE_LATER = 3   /* run the task again after context->after_s seconds */
};

/* Return values of quorate_check. Return QUORATE_UNKNOWN after any error: a wrong answer loses or repeats the effect. */
enum { QUORATE_UNKNOWN = 0, QUORATE_HAPPENED = 1, QUORATE_DID_NOT = 2 };

/* You define this function. It runs one task of the handler `name`.
 *
 * `in` and `in_size` are the encoded arguments. `*out` is initially NULL. To return a result or an error message, store
 * a buffer in `*out` and its length in `*out_size`, for example with quorate_give.
 *
 * Returns QUORATE_DONE, QUORATE_FAILED, QUORATE_NEVER or QUORATE_LATER. */
int quorate_run(const char *name, const uint8_t *in, size_t in_size, uint8_t **out, size_t *out_size, quorate_context *context);

/* You define this function if any handler sets has_check. It reports whether the side effect of the task context->key
 * has happened, and receives the same name and arguments as quorate_run.
 *
 * Returns QUORATE_HAPPENED, QUORATE_DID_NOT or QUORATE_UNKNOWN. */
int quorate_check(const char *name, const uint8_t *in, size_t in_size, quorate_context *context);

/* You define this function. It frees a buffer that quorate_run stored in `*out`, and is never called with NULL. */
void quorate_free(uint8_t *out);

extern int quorate_abi;
extern quorate_handler quorate_handlers[]; /* terminated by an entry whose name is NULL */
/* cdef: to here */

/* Defines the library's table of handlers. Use it once, followed by an array initializer that ends with {0}. */
#define QUORATE_HANDLERS           \
    int quorate_abi = QUORATE_ABI; \
    quorate_handler quorate_handlers[] =

/* Reading arguments. They are encoded as a two-element array: [[positional arguments], {keyword arguments}]. */

/* One encoded value, which points into the arguments. A `size` of 0 means that the value is missing. */
typedef struct quorate_value {
    const uint8_t *bytes;
    size_t size;
} quorate_value;

/* Returns the first `count` bytes as a big-endian unsigned integer. */
static inline uint64_t quorate_big_endian(const uint8_t *bytes, size_t count) {
    uint64_t value = 0;
    while (count--) value = value << 8 | *bytes++;
    return value;
}

/* Parses the header of the value at `at`, where `left` bytes are available. Stores the length of its payload in
 * `*content`, and the number of directly nested values in `*items` (two for each entry of a map).
 * Returns the length of the header, or 0 if the data is truncated or invalid. */
static inline size_t quorate_head(const uint8_t *at, size_t left, size_t *content, size_t *items) {
    static const uint8_t fixed[] = {4, 8, 1, 2, 4, 8, 1, 2, 4, 8, 2, 3, 5, 9, 17}; /* from 0xca on */
    *content = *items = 0;
    if (!left || *at == 0xc1) return 0;
    uint8_t code = *at;
    size_t width = 0;
    if (code < 0x80 || code >= 0xe0 || code == 0xc0 || code == 0xc2 || code == 0xc3) return 1;
    if (code < 0xa0) {
        *items = code < 0x90 ? 2 * (size_t)(code & 15) : (size_t)(code & 15);
        return 1;
    }
    if (code < 0xc0) *content = code & 31;
    else if (code >= 0xca && code <= 0xd8) *content = fixed[code - 0xca];
    else if (code <= 0xc9) width = (size_t)1 << (code - 0xc4) % 3;
    else if (code <= 0xdb) width = (size_t)1 << (code - 0xd9);
    else width = code & 1 ? 4 : 2;
    if (1 + width > left) return 0;
    if (code >= 0xdc && code <= 0xdf) *items = quorate_big_endian(at + 1, width) * (code >= 0xde ? 2 : 1);
    else if (width) *content = quorate_big_endian(at + 1, width) + (code >= 0xc7 && code <= 0xc9);
    return *content <= left - 1 - width ? 1 + width : 0;
}

/* Returns the complete value that starts at `at`, including nested values. Its size is 0 if the `left` available bytes
 * are truncated or invalid. */
static inline quorate_value quorate_first(const uint8_t *at, size_t left) {
    quorate_value value = {at, 0};
    for (size_t open = 1; open; open--) {
        size_t content, items, head = quorate_head(at + value.size, left - value.size, &content, &items);
        if (!head) return (quorate_value){NULL, 0};
        value.size += head + content;
        open += items;
    }
    return value;
}

/* Returns a pointer to the contents of a string or bytes value, and stores their length in `*length`. The contents are
 * not NUL-terminated. Returns NULL if the value is missing or has another type. */
static inline const char *quorate_data(quorate_value value, size_t *length) {
    size_t items, head = value.size ? quorate_head(value.bytes, value.size, length, &items) : 0;
    uint8_t code = head ? *value.bytes : 0;
    int is_data = (code >= 0xa0 && code < 0xc0) || (code >= 0xc4 && code <= 0xc6) || (code >= 0xd9 && code <= 0xdb);
    return is_data ? (const char *)value.bytes + head : NULL;
}

/* Returns the positional argument `index` (counted from 0), or else the keyword argument `name`. The size of the result
 * is 0 if neither exists. */
static inline quorate_value quorate_argument(const uint8_t *in, size_t in_size, size_t index, const char *name) {
    quorate_value none = {NULL, 0};
    size_t content, count, length, at = 1 + quorate_head(in + 1, in_size - 1, &content, &count);
    for (size_t each = 0; each < count; each++) {
        quorate_value value = quorate_first(in + at, in_size - at);
        if (!value.size || each == index) return value;
        at += value.size;
    }
    at += quorate_head(in + at, in_size - at, &content, &count);
    for (; count; count -= 2) {
        quorate_value key = quorate_first(in + at, in_size - at);
        if (!key.size) return none;
        quorate_value value = quorate_first(in + at + key.size, in_size - at - key.size);
        const char *text = quorate_data(key, &length);
        if (text && length == strlen(name) && !memcmp(text, name, length)) return value;
        at += key.size + value.size;
    }
    return none;
}

/* Returns an integer or a 64-bit float as a double. Returns `otherwise` if the value is missing or has another type. */
static inline double quorate_number(quorate_value value, double otherwise) {
    if (!value.size) return otherwise;
    uint8_t code = *value.bytes;
    uint64_t bits = quorate_big_endian(value.bytes + 1, value.size - 1);
    if (code < 0x80 || code >= 0xe0) return (int8_t)code;
    if (code >= 0xcc && code <= 0xcf) return (double)bits;
    if (code >= 0xd0 && code <= 0xd3) {
        int unused = 64 - 8 * (int)(value.size - 1);
        return (double)((int64_t)(bits << unused) >> unused);
    }
    if (code == 0xcb) {
        double number;
        memcpy(&number, &bits, sizeof number);
        return number;
    }
    return otherwise;
}

/* Writing results. */

typedef enum { QUORATE_TEXT, QUORATE_BYTES, QUORATE_ENCODED, QUORATE_MESSAGE } quorate_kind;

/* Copies `length` bytes of `data` into a new buffer, and stores it in `*out` and `*out_size`. Your quorate_free must
 * release the buffer with free(). `kind` says what the data is:
 *
 *     QUORATE_TEXT     a UTF-8 string result
 *     QUORATE_BYTES    a bytes result
 *     QUORATE_ENCODED  a result that is already encoded as MessagePack
 *     QUORATE_MESSAGE  a plain-text error message
 *
 * Returns a value for quorate_run to return: QUORATE_FAILED for QUORATE_MESSAGE or if memory runs out, otherwise
 * QUORATE_DONE. */
static inline int quorate_give(uint8_t **out, size_t *out_size, quorate_kind kind, const void *data, size_t length) {
    size_t head = kind <= QUORATE_BYTES ? 5 : 0;
    uint8_t *all = (uint8_t *)malloc(head + length + 1);
    if (!all) return QUORATE_FAILED;
    if (head) {
        all[0] = kind == QUORATE_TEXT ? 0xdb : 0xc6;
        for (int each = 0; each < 4; each++) all[1 + each] = (uint8_t)(length >> (24 - 8 * each));
    }
    memcpy(all + head, data, length);
    *out = all;
    *out_size = head + length;
    return kind == QUORATE_MESSAGE ? QUORATE_FAILED : QUORATE_DONE;
}

#ifdef __cplusplus
}
#endif
#endif
