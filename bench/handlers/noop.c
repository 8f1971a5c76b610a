/* A handler that does nothing, for measuring the overhead of a task in C. */
#include "quorate.h"

QUORATE_HANDLERS { {.name = "noop", .lane = "cpu-short"}, {0} };

int quorate_run(const char *name, const uint8_t *in, size_t in_size, uint8_t **out, size_t *out_size, quorate_context *context) {
    (void)name, (void)in, (void)in_size, (void)out, (void)out_size, (void)context;
    return QUORATE_DONE;
}

void quorate_free(uint8_t *out) { free(out); }
