package io.quorate;

/**
 * Runs tasks. Each JVM creates one instance with the no-argument constructor, and calls it from many threads.
 *
 * <p>The handler's name is the simple name of its class, unless {@link Options#name()} is set.
 */
@FunctionalInterface
public interface Handler {
    /**
     * Runs one task.
     *
     * <p>If the task times out or is cancelled, its thread is interrupted. Let {@link InterruptedException} propagate,
     * or poll {@link Context#isCancelled()} in long loops.
     *
     * @return the result, of a type that {@link Payload} supports, or null for none
     * @throws Exception if the task failed; it is retried by its retry policy, or after the delay of {@link RetryLater}
     */
    Object run(Context context, Arguments arguments) throws Exception;
}
