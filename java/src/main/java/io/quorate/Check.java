package io.quorate;

/**
 * Reports whether a task's effect has happened. An exactly-once {@link Handler} must also implement this interface.
 *
 * <p>After a crash between a task's effect and its mark, the cluster cannot know whether the effect happened. It then
 * calls the check with that task's context and arguments.
 */
public interface Check {
    /**
     * Queries the system that receives the effect, such as a database, a directory or a service.
     *
     * <p>{@link Answer#UNKNOWN} is always safe, and an exception has the same meaning. A wrong DONE loses the effect,
     * and a wrong NOT_DONE repeats it.
     */
    Answer check(Context context, Arguments arguments) throws Exception;
}
