package io.quorate.remote;

import com.google.protobuf.ByteString;
import io.quorate.Payload;
import io.quorate.runner.Call;
import io.quorate.runner.Seat;
import io.quorate.v1.TaskEnd;
import io.quorate.v1.TaskRun;
import java.lang.management.ManagementFactory;
import java.lang.management.ThreadMXBean;
import java.util.Arrays;
import java.util.List;

/** One run of a task. Every method except {@link #carryOut} requires the worker's lock. */
final class Run {
    private static final ThreadMXBean CLOCKS = ManagementFactory.getThreadMXBean();

    final TaskRun task;
    private final long expiresNanos; // if the task has an expiry, it must not start after this time
    Seat seat; // set while the task runs
    long deadlineNanos; // set while the task runs; 0 means no time limit
    TaskEnd.Status stopped; // the reason for a stop request, or null
    boolean isDropped; // its outcome must not be reported

    /** Creates a run whose expiry is counted from {@code heardNanos}. */
    Run(TaskRun task, long heardNanos) {
        this.task = task;
        this.expiresNanos = heardNanos + (long) (task.getExpiresInS() * 1e9);
    }

    boolean hasBegun() {
        return seat != null;
    }

    /** Interrupts the run, even if it is only about to start. */
    void stop(TaskEnd.Status why) {
        if (stopped == null) {
            stopped = why;
            if (seat != null) {
                seat.stop(task.getNumber());
            }
        }
    }

    /** Runs the task on its slot's thread, and returns the outcome. */
    TaskEnd.Builder carryOut(Call call) {
        long began = System.nanoTime();
        if (task.hasExpiresInS() && began - expiresNanos >= 0) {
            return TaskEnd.newBuilder()
                    .setNumber(task.getNumber())
                    .setStatus(TaskEnd.Status.EXPIRED)
                    .setError("it had not begun when it expired, " + (began - expiresNanos) / 1e9 + " s ago");
        }
        long beganCpu = CLOCKS.getCurrentThreadCpuTime();
        byte[] told = seat.run(
                call,
                task.getNumber(),
                task.getArguments().toByteArray(),
                task.getKey(),
                task.getAttempt(),
                task.getKind(),
                task.getIsQuestion(),
                task.getTrace());
        TaskEnd.Builder end = TaskEnd.newBuilder()
                .setNumber(task.getNumber())
                .setWallS((System.nanoTime() - began) / 1e9)
                .setCpuS((CLOCKS.getCurrentThreadCpuTime() - beganCpu) / 1e9);
        if (told != null) {
            byte[] rest = Arrays.copyOfRange(told, 1, told.length);
            switch (told[0]) {
                case 0 -> succeed(end, rest);
                case 1 -> {
                    List<?> values = (List<?>) Payload.decode(rest);
                    if (values.get(0) != null) {
                        succeed(end, (byte[]) values.get(0));
                    }
                    end.setOutput((String) values.get(1));
                }
                default -> fail(end, (List<?>) Payload.decode(rest));
            }
        }
        return end;
    }

    private void succeed(TaskEnd.Builder end, byte[] result) {
        if (task.getIsQuestion()) {
            List<?> said = (List<?>) Payload.decode(result);
            end.setAnswer((String) said.get(0)).setWhy((String) said.get(1));
        } else {
            end.setResult(ByteString.copyFrom(result));
        }
    }

    private static void fail(TaskEnd.Builder end, List<?> said) {
        end.setStatus(TaskEnd.Status.FAILED).setError((String) said.get(0)).setTraceback((String) said.get(1));
        for (Object name : (List<?>) said.get(2)) {
            end.addErrorClasses((String) name);
        }
        if (said.get(3) != null) {
            end.setRetryAfterS((Double) said.get(3));
        }
        end.setIsFinal((Boolean) said.get(4));
        if (said.get(5) != null) {
            end.setOutput((String) said.get(5));
        }
    }
}
