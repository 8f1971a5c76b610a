package io.quorate.remote;

import io.quorate.v1.FromWorker;
import io.quorate.v1.HandlerTerms;
import io.quorate.v1.TaskEnd;
import io.quorate.v1.TaskProgress;
import io.quorate.v1.TasksEnded;
import io.quorate.v1.WorkerHello;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * Buffers the worker's outgoing messages. Every method requires the worker's lock.
 *
 * <p>The worker runs tasks for a Quorate node over a gRPC stream, which starts with the worker's hello and the node's
 * welcome. A session continues across reconnects. A task is identified by its number, and its outcome is a
 * {@code TaskEnd}.
 *
 * <p>A broken stream may lose messages. Outcomes are therefore sent in batches ({@code TasksEnded}) with serial
 * numbers, and each batch is kept until the node acknowledges it.
 */
final class OutgoingMessages {
    private static final int OUTCOMES_MAX = 200;
    private static final int OUTCOME_BYTES_MAX = 4 << 20;

    private final String name;
    private final int slots;
    private final List<HandlerTerms> handlers;
    private final ArrayDeque<TaskEnd> outcomes = new ArrayDeque<>();
    private final ArrayDeque<TasksEnded> unacknowledged = new ArrayDeque<>();
    private final Map<Long, TaskProgress> progress = new LinkedHashMap<>();
    private final List<FromWorker> toResend = new ArrayList<>();
    private String session = "";
    private long serial;
    private boolean isWelcome; // the node has sent its welcome on the current stream

    OutgoingMessages(String name, int slots, List<HandlerTerms> handlers) {
        this.name = name;
        this.slots = slots;
        this.handlers = handlers;
    }

    /** Starts a new session, and discards the messages of the previous one. */
    void startSession(String session) {
        this.session = session;
        serial = 0;
        outcomes.clear();
        unacknowledged.clear();
        progress.clear();
        toResend.clear();
    }

    /** Returns the first message of a stream. {@code running} has the numbers of the unfinished tasks. */
    FromWorker hello(Collection<Long> running) {
        WorkerHello.Builder hello = WorkerHello.newBuilder()
                .setProtocol(1)
                .setName(name)
                .setSlots(slots)
                .addAllHandlers(handlers)
                .setSession(session)
                .addAllNumbers(running);
        outcomes.forEach(end -> hello.addNumbers(end.getNumber()));
        unacknowledged.forEach(message -> message.getTasksList().forEach(end -> hello.addNumbers(end.getNumber())));
        isWelcome = false;
        toResend.clear();
        return FromWorker.newBuilder().setHello(hello).build();
    }

    /** Records the node's welcome. Messages may be sent from now on, starting with the unacknowledged ones. */
    void welcome() {
        isWelcome = true;
        unacknowledged.forEach(message -> toResend.add(FromWorker.newBuilder().setEnded(message).build()));
    }

    /** Queues a task's outcome, and drops its unsent progress report. */
    void ended(TaskEnd.Builder end) {
        progress.remove(end.getNumber());
        outcomes.add(end.build());
    }

    /** Queues a progress report, which replaces any unsent one for the same task. */
    void progress(TaskProgress report) {
        progress.put(report.getNumber(), report);
    }

    /** Discards the batches of outcomes up to and including this serial number. */
    void acknowledge(long serial) {
        while (!unacknowledged.isEmpty() && unacknowledged.peek().getSerial() <= serial) {
            unacknowledged.remove();
        }
    }

    /** Returns whether the node has acknowledged every outcome. */
    boolean isAllAcknowledged() {
        return outcomes.isEmpty() && unacknowledged.isEmpty();
    }

    /** Returns whether {@link #take} would return any messages. */
    boolean hasPending() {
        return isWelcome && !(toResend.isEmpty() && outcomes.isEmpty() && progress.isEmpty());
    }

    /** Returns the messages to send now. */
    List<FromWorker> take() {
        List<FromWorker> messages = new ArrayList<>();
        if (!isWelcome) {
            return messages;
        }
        messages.addAll(toResend);
        toResend.clear();
        while (!outcomes.isEmpty()) {
            TasksEnded.Builder message = TasksEnded.newBuilder().setSerial(++serial);
            int bytes = 0;
            while (!outcomes.isEmpty() && message.getTasksCount() < OUTCOMES_MAX && bytes < OUTCOME_BYTES_MAX) {
                bytes += outcomes.peek().getResult().size();
                message.addTasks(outcomes.remove());
            }
            unacknowledged.add(message.build());
            messages.add(FromWorker.newBuilder().setEnded(unacknowledged.peekLast()).build());
        }
        progress.values().forEach(report -> messages.add(FromWorker.newBuilder().setProgress(report).build()));
        progress.clear();
        return messages;
    }
}
