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
 * <p>A broken stream may lose messages. So outcomes have serial numbers, and are kept until the node acknowledges them.
 */
final class Said {
    private static final int ENDS_MAX = 200;
    private static final int ENDS_BYTES = 4 << 20;

    private final String name;
    private final int slots;
    private final List<HandlerTerms> handlers;
    private final ArrayDeque<TaskEnd> ends = new ArrayDeque<>();
    private final ArrayDeque<TasksEnded> unheard = new ArrayDeque<>();
    private final Map<Long, TaskProgress> progress = new LinkedHashMap<>();
    private final List<FromWorker> again = new ArrayList<>();
    private String session = "";
    private long serial;
    private boolean isWelcome;

    Said(String name, int slots, List<HandlerTerms> handlers) {
        this.name = name;
        this.slots = slots;
        this.handlers = handlers;
    }

    /** Starts a new session, and discards the messages of the previous one. */
    void begin(String session) {
        this.session = session;
        serial = 0;
        ends.clear();
        unheard.clear();
        progress.clear();
        again.clear();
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
        ends.forEach(end -> hello.addNumbers(end.getNumber()));
        unheard.forEach(message -> message.getTasksList().forEach(end -> hello.addNumbers(end.getNumber())));
        isWelcome = false;
        again.clear();
        return FromWorker.newBuilder().setHello(hello).build();
    }

    /** Records the node's welcome. Messages may be sent from now on, starting with the unacknowledged ones. */
    void welcome() {
        isWelcome = true;
        unheard.forEach(message -> again.add(FromWorker.newBuilder().setEnded(message).build()));
    }

    void ended(TaskEnd.Builder end) {
        progress.remove(end.getNumber());
        ends.add(end.build());
    }

    void progress(TaskProgress news) {
        progress.put(news.getNumber(), news);
    }

    void heard(long serial) {
        while (!unheard.isEmpty() && unheard.peek().getSerial() <= serial) {
            unheard.remove();
        }
    }

    /** Returns whether the node has acknowledged every outcome. */
    boolean isHeard() {
        return ends.isEmpty() && unheard.isEmpty();
    }

    /** Returns whether {@link #take} would return any messages. */
    boolean hasNews() {
        return isWelcome && !(again.isEmpty() && ends.isEmpty() && progress.isEmpty());
    }

    /** Returns the messages to send now. */
    List<FromWorker> take() {
        List<FromWorker> words = new ArrayList<>();
        if (!isWelcome) {
            return words;
        }
        words.addAll(again);
        again.clear();
        while (!ends.isEmpty()) {
            TasksEnded.Builder message = TasksEnded.newBuilder().setSerial(++serial);
            int bytes = 0;
            while (!ends.isEmpty() && message.getTasksCount() < ENDS_MAX && bytes < ENDS_BYTES) {
                bytes += ends.peek().getResult().size();
                message.addTasks(ends.remove());
            }
            unheard.add(message.build());
            words.add(FromWorker.newBuilder().setEnded(unheard.peekLast()).build());
        }
        progress.values().forEach(news -> words.add(FromWorker.newBuilder().setProgress(news).build()));
        progress.clear();
        return words;
    }
}
