package io.quorate;

import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * The options of a {@link Handler}, with the same meanings as in Python. Zero and the empty string mean "not set".
 *
 * <p>Several options concern the handler's {@link Check}, which tells after a crash whether a task's effect has already
 * happened.
 */
@Retention(RetentionPolicy.RUNTIME)
@Target(ElementType.TYPE)
public @interface Options {
    /** The name under which tasks are submitted. Default: the simple name of the class. */
    String name() default "";

    /** The scheduling class: "cpu-short", "cpu-long", "io-short" or "io-long". Default: chosen by measurement. */
    String lane() default "";

    /** "at-least-once", "exactly-once" (requires a {@link Check}) or "at-most-once". Default: the cluster's. */
    String guarantee() default "";

    /** The time limit of one run in seconds, after which it is interrupted. */
    double timeoutS() default 0;

    /** The version that is shown to operators, and compared when the jar is replaced. */
    String version() default "1";

    /** The concurrency limit on each node. */
    int maxRunning() default 0;

    /** The maximum number of attempts, including the first. Default: that of the default retry policy. */
    int maxAttempts() default 0;

    /** Whether each task runs alone in a dedicated JVM, so that it can be killed without affecting other tasks. */
    boolean isolate() default false;

    /** Whether the target system rejects a second effect with the same key, so that the check need not wait. */
    boolean isFencing() default false;

    /** Without fencing, the number of seconds to wait for a late effect before calling the check. */
    double settleS() default 60;

    /** The time limit of one call of the check, in seconds. */
    double checkTimeoutS() default 30;

    /** When to call the check: "recovery" (only if an earlier attempt may have run) or "always". */
    String checkWhen() default "recovery";
}
