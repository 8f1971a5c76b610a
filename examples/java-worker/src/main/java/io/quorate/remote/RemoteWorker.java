package io.quorate.remote;

import io.grpc.ChannelCredentials;
import io.grpc.Grpc;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.stub.MetadataUtils;
import io.grpc.stub.StreamObserver;
import io.quorate.Payload;
import io.quorate.runner.Call;
import io.quorate.runner.Jar;
import io.quorate.runner.Seat;
import io.quorate.v1.CheckOfHandler;
import io.quorate.v1.FromWorker;
import io.quorate.v1.HandlerTerms;
import io.quorate.v1.Leaving;
import io.quorate.v1.RetryTerms;
import io.quorate.v1.TaskEnd;
import io.quorate.v1.TaskProgress;
import io.quorate.v1.TaskRun;
import io.quorate.v1.ToWorker;
import io.quorate.v1.WorkerBeat;
import io.quorate.v1.WorkersGrpc;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/**
 * Runs the handlers of a jar for a node, in this JVM.
 *
 * <p>The worker opens a gRPC stream to the node (see workers.proto), receives tasks over it, and runs each on one of a
 * fixed number of threads. It sends a heartbeat every second, and reconnects when the stream ends.
 *
 * <p>Each stream starts with the worker's <em>hello</em>, which the node answers with a <em>welcome</em>. The welcome
 * says whether the worker's <em>session</em> has survived the reconnect; if not, the worker drops its tasks. To shut
 * down, the worker sends <em>leaving</em>. The node answers with <em>drain</em>, after which it sends no more tasks.
 *
 * <p>Some tasks need a <em>lease</em>: a numbered, time-limited permission to run, which the node renews in its replies
 * to heartbeats. Once the lease ends, the task may run elsewhere, so it must have stopped here. Java cannot kill a
 * thread, so the task is interrupted a second before its lease ends, and the JVM exits if it is still running at the
 * end.
 */
public final class RemoteWorker {
    private static final int MESSAGE_BYTES_MAX = 16 << 20;
    private static final long SECOND = TimeUnit.SECONDS.toNanos(1);
    private static final long CHECK_EVERY_MS = 50;
    private static final long RECONNECT_MIN_MS = 100;
    private static final long RECONNECT_MAX_MS = 5_000;
    private static final int OUTLIVED_EXIT_CODE = 72; // a task was still running when its lease ended
    private static final Set<Status.Code> REFUSALS = Set.of(
            Status.Code.INVALID_ARGUMENT,
            Status.Code.UNAUTHENTICATED,
            Status.Code.FAILED_PRECONDITION,
            Status.Code.UNIMPLEMENTED);

    private final String node;
    private final String token;
    private final ChannelCredentials credentials;
    private final Map<String, Call> calls = new HashMap<>(); // the handlers, by name
    private final CountDownLatch ended = new CountDownLatch(1);

    // The following fields are guarded by `this`.
    private final OutgoingMessages outgoing;
    private final Map<Long, Run> runs = new HashMap<>(); // received and unfinished tasks, by number
    private final ArrayDeque<Run> queue = new ArrayDeque<>(); // tasks that wait for a thread
    private final Map<Long, Long> beats = new HashMap<>(); // the send time of each heartbeat, by number
    private long acknowledgedBeatNanos; // the send time of the last acknowledged heartbeat
    private long lease; // the number of the current lease, or 0 for none
    private long leaseEndNanos;
    private boolean isLeaving; // stop() has been called

    // The state of the current stream, also guarded by `this`.
    private boolean isWelcome; // the node has accepted this worker's hello
    private boolean isDrained; // the node will send no more tasks
    private boolean isBroken; // the stream has ended, normally or not
    private Status streamStatus;

    /** Creates a worker for the node at "host:port". {@code token} may be null. */
    public RemoteWorker(String node, Jar jar, int slots, String token, ChannelCredentials credentials) {
        this.node = node;
        this.token = token;
        this.credentials = credentials;
        List<?> declared = (List<?>) Payload.decode(jar.declared());
        HandlerTerms[] terms = new HandlerTerms[declared.size()];
        for (int at = 0; at < terms.length; at++) {
            terms[at] = terms((Map<?, ?>) declared.get(at));
            calls.put(terms[at].getName(), jar.call(at, terms[at].getName()));
        }
        outgoing = new OutgoingMessages("java-" + ProcessHandle.current().pid(), slots, List.of(terms));
        for (int number = 1; number <= slots; number++) {
            daemon("task-" + number, number, this::serveSeat);
        }
        daemon("clock", 0, ignored -> enforceDeadlines());
    }

    /** Serves until {@link #stop} is called, and returns null. If the node refuses the worker, returns the reason. */
    public String run() throws InterruptedException {
        ManagedChannel channel = Grpc.newChannelBuilder(node, credentials)
                .maxInboundMessageSize(MESSAGE_BYTES_MAX)
                // Without pings, a connection that a NAT has dropped would not be replaced for many minutes.
                .keepAliveTime(10, TimeUnit.SECONDS)
                .keepAliveTimeout(10, TimeUnit.SECONDS)
                .build();
        long waitMs = RECONNECT_MIN_MS;
        try {
            while (true) {
                long startedNanos = System.nanoTime();
                Status end = serveStream(channel);
                if (REFUSALS.contains(end.getCode())) {
                    return "node " + node + " refuses this worker: " + end.getDescription();
                }
                synchronized (this) {
                    if (isLeaving) {
                        return null;
                    }
                    // Back off exponentially, but start again from the minimum after a stream that lasted.
                    waitMs = System.nanoTime() - startedNanos > 5 * SECOND
                            ? RECONNECT_MIN_MS
                            : Math.min(2 * waitMs, RECONNECT_MAX_MS);
                    System.err.println("node " + node + ": " + describeEnd(end) + "; trying again");
                    wait(waitMs);
                }
            }
        } finally {
            channel.shutdownNow();
            ended.countDown();
        }
    }

    /**
     * Describes why a stream ended, by its root cause. Before the welcome, it adds a hint about the certificate,
     * because a node that rejects one closes the connection without giving a reason.
     */
    private String describeEnd(Status end) {
        Throwable cause = end.getCause();
        while (cause != null && cause.getCause() != null) {
            cause = cause.getCause();
        }
        String text = cause == null ? end.getDescription() : cause.getMessage();
        return isWelcome ? text : text + " (is it there, and does it accept the certificate of this worker?)";
    }

    /** Stops accepting tasks, and waits until the node has acknowledged the outcomes of the running ones. */
    public void stop(long graceMs) {
        synchronized (this) {
            isLeaving = true;
            notifyAll();
        }
        try {
            ended.await(graceMs, TimeUnit.MILLISECONDS);
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    /** Serves one stream until it ends, and returns its status. */
    private Status serveStream(ManagedChannel channel) throws InterruptedException {
        WorkersGrpc.WorkersStub stub = WorkersGrpc.newStub(channel);
        if (token != null) {
            Metadata headers = new Metadata();
            headers.put(Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER), "Bearer " + token);
            stub = stub.withInterceptors(MetadataUtils.newAttachHeadersInterceptor(headers));
        }
        FromWorker hello;
        synchronized (this) {
            isBroken = isDrained = isWelcome = false;
            streamStatus = Status.UNAVAILABLE.withDescription("the stream ended");
            beats.clear();
            acknowledgedBeatNanos = System.nanoTime();
            beats.put(0L, acknowledgedBeatNanos); // the hello counts as heartbeat 0
            hello = outgoing.hello(runs.keySet());
        }
        StreamObserver<FromWorker> stream = stub.work(new NodeListener());
        stream.onNext(hello);
        long beat = 0;
        long beatNanos = System.nanoTime() + SECOND;
        boolean hasSentLeaving = false;
        while (true) {
            List<FromWorker> messages;
            synchronized (this) {
                long untilBeatMs = (beatNanos - System.nanoTime()) / 1_000_000;
                // Sleep until the stream is over, or a message, a heartbeat or the Leaving notice must be sent.
                while (!isBroken
                        && !isFinished()
                        && !outgoing.hasPending()
                        && untilBeatMs > 0
                        && !(isLeaving && isWelcome && !hasSentLeaving)) {
                    wait(untilBeatMs);
                    untilBeatMs = (beatNanos - System.nanoTime()) / 1_000_000;
                }
                if (isBroken) {
                    return streamStatus;
                }
                if (isFinished()) {
                    break;
                }
                messages = outgoing.take();
                if (isLeaving && isWelcome && !hasSentLeaving) {
                    hasSentLeaving = true;
                    messages.add(FromWorker.newBuilder().setLeaving(Leaving.getDefaultInstance()).build());
                }
                // While draining, follow outcomes with a heartbeat, because its reply acknowledges them.
                if (untilBeatMs <= 0 || isDrained) {
                    beatNanos = System.nanoTime() + SECOND;
                    beats.put(++beat, System.nanoTime());
                    messages.add(FromWorker.newBuilder().setBeat(WorkerBeat.newBuilder().setNumber(beat)).build());
                }
            }
            messages.forEach(stream::onNext);
        }
        stream.onCompleted();
        synchronized (this) {
            while (!isBroken) {
                wait();
            }
            return streamStatus;
        }
    }

    /** Returns whether the stream is drained, all tasks have ended, and all outcomes are acknowledged. */
    private boolean isFinished() {
        return isDrained && runs.isEmpty() && outgoing.isAllAcknowledged();
    }

    /** Receives the node's messages. */
    private final class NodeListener implements StreamObserver<ToWorker> {
        @Override
        public void onNext(ToWorker message) {
            synchronized (RemoteWorker.this) {
                handle(message);
                RemoteWorker.this.notifyAll();
            }
        }

        @Override
        public void onError(Throwable error) {
            end(Status.fromThrowable(error));
        }

        @Override
        public void onCompleted() {
            end(Status.UNAVAILABLE.withDescription("the node has ended the stream"));
        }

        private void end(Status status) {
            synchronized (RemoteWorker.this) {
                isBroken = true;
                streamStatus = status;
                RemoteWorker.this.notifyAll();
            }
        }
    }

    /** Applies one message from the node. The caller holds the lock. */
    private void handle(ToWorker message) {
        outgoing.acknowledge(message.getHeard()); // `heard` says which outcomes the node has received
        switch (message.getWordCase()) { // the type of the message
            case WELCOME -> {
                isWelcome = true;
                outgoing.welcome();
                if (!message.getWelcome().getIsResumed()) { // the node has reassigned this worker's tasks
                    for (Run run : runs.values()) {
                        run.isDropped = true;
                        run.stop(TaskEnd.Status.CANCELLED);
                    }
                    runs.clear();
                    queue.clear();
                    outgoing.startSession(message.getWelcome().getSession());
                }
            }
            case RUN -> {
                for (TaskRun task : message.getRun().getTasksList()) {
                    // A task's expiry is counted from the last acknowledged heartbeat.
                    Run run = new Run(task, acknowledgedBeatNanos);
                    runs.put(task.getNumber(), run);
                    queue.add(run);
                }
            }
            case CANCEL -> {
                for (long number : message.getCancel().getNumbersList()) {
                    Run run = runs.get(number);
                    if (run != null) {
                        run.stop(TaskEnd.Status.CANCELLED);
                        giveBack(run);
                    }
                }
            }
            case RECALL -> message.getRecall().getNumbersList().forEach(number -> giveBack(runs.get(number)));
            case BEAT -> {
                // Count from when the heartbeat was sent, so that network delay cannot extend the lease or
                // postpone a task's expiry.
                beats.keySet().removeIf(number -> number < message.getBeat().getNumber());
                Long sentNanos = beats.get(message.getBeat().getNumber());
                if (sentNanos != null) {
                    acknowledgedBeatNanos = sentNanos;
                    lease = message.getBeat().getLease();
                    leaseEndNanos = sentNanos + (long) (message.getBeat().getLeaseLeftS() * SECOND);
                }
            }
            case DRAIN -> isDrained = true;
            default -> { }
        }
    }

    /** Returns a task to the node, unless it has started. */
    private void giveBack(Run run) {
        if (run != null && !run.hasStarted()) {
            run.isDropped = true; // its entry in the queue will be skipped
            runs.remove(run.task.getNumber());
            outgoing.ended(TaskEnd.newBuilder().setNumber(run.task.getNumber()).setStatus(TaskEnd.Status.RETURNED));
        }
    }

    /** Runs tasks sequentially on the current thread. A {@link Seat} calls handlers on one thread and can stop them. */
    private void serveSeat(long number) {
        Seat seat = new Seat(number, (ignored, run, done, total, note) -> report(run, done, total, note));
        while (true) {
            Run run = awaitNextRun(seat);
            Call call = calls.get(run.task.getHandler());
            TaskEnd.Builder end = call == null
                    ? TaskEnd.newBuilder()
                            .setNumber(run.task.getNumber())
                            .setStatus(TaskEnd.Status.FAILED)
                            .setError("this worker has no handler '" + run.task.getHandler() + "'")
                    : run.execute(call);
            synchronized (this) {
                if (!run.isDropped) {
                    // An interrupted handler throws, so report the reason for the interrupt instead of a failure.
                    if (run.stopped != null && end.getStatus() == TaskEnd.Status.FAILED) {
                        end.setStatus(run.stopped);
                        if (run.stopped == TaskEnd.Status.TIMED_OUT) {
                            end.setError("it ran longer than its timeout_s of " + run.task.getTimeLeftS());
                        }
                    }
                    runs.remove(run.task.getNumber());
                    outgoing.ended(end);
                    notifyAll();
                }
            }
        }
    }

    /** Waits for the next task that may start, and assigns it to the seat. */
    private synchronized Run awaitNextRun(Seat seat) {
        while (true) {
            Run run = queue.poll();
            if (run == null) {
                try {
                    wait();
                } catch (InterruptedException late) {
                    continue; // the interrupt was meant for a task that has already ended
                }
            } else if (!run.isDropped) {
                if (run.task.getLease() != 0 && !hasUsableLease(run.task.getLease())) {
                    giveBack(run);
                    notifyAll();
                    continue;
                }
                run.seat = seat;
                double leftS = run.task.getTimeLeftS();
                run.deadlineNanos = leftS > 0 ? System.nanoTime() + (long) (leftS * SECOND) : 0;
                return run;
            }
        }
    }

    /** Queues a handler's progress report for the node. A total of NaN means unknown. */
    private synchronized void report(long number, double done, double total, String note) {
        if (runs.containsKey(number)) {
            TaskProgress.Builder progress = TaskProgress.newBuilder().setNumber(number).setDone(done).setNote(note);
            if (!Double.isNaN(total)) {
                progress.setTotal(total);
            }
            outgoing.progress(progress.build());
            notifyAll();
        }
    }

    /** Stops tasks that have timed out, or whose lease is about to end. */
    private void enforceDeadlines() {
        while (true) {
            try {
                Thread.sleep(CHECK_EVERY_MS);
            } catch (InterruptedException ignored) {
                return;
            }
            synchronized (this) {
                long now = System.nanoTime();
                for (Run run : runs.values()) {
                    if (run.hasStarted() && run.deadlineNanos != 0 && now - run.deadlineNanos > 0) {
                        run.stop(TaskEnd.Status.TIMED_OUT);
                    }
                    long taskLease = run.task.getLease(); // 0 if the task needs none
                    if (run.hasStarted() && taskLease != 0 && !hasUsableLease(taskLease)) {
                        run.stop(TaskEnd.Status.LOST);
                        // Once the lease has been replaced or has ended, the task may already be running elsewhere.
                        if (taskLease != lease || now - leaseEndNanos > 0) {
                            System.err.println("a task does not stop, and its lease is over: the JVM ends");
                            Runtime.getRuntime().halt(OUTLIVED_EXIT_CODE);
                        }
                    }
                }
            }
        }
    }

    /** Returns whether this is the current lease, and more than a second of it is left. */
    private boolean hasUsableLease(long taskLease) {
        return taskLease == lease && leaseEndNanos - System.nanoTime() > SECOND;
    }

    private static void daemon(String name, long number, java.util.function.LongConsumer work) {
        Thread thread = new Thread(() -> work.accept(number), name);
        thread.setDaemon(true);
        thread.start();
    }

    /** Converts the options that a handler declares in the jar to the message that announces it to the node. */
    private static HandlerTerms terms(Map<?, ?> declared) {
        HandlerTerms.Builder terms = HandlerTerms.newBuilder()
                .setName((String) declared.get("name"))
                .setVersion(text(declared, "version"))
                .setLane(text(declared, "lane"))
                .setGuarantee(text(declared, "guarantee"))
                .setTimeoutS(number(declared, "timeout_s"))
                .setMaxRunning((int) number(declared, "max_running"));
        if (declared.get("has_check") == Boolean.TRUE) {
            terms.setCheck(CheckOfHandler.newBuilder()
                    .setWhen(text(declared, "check_when"))
                    .setIsFencing(declared.get("is_fencing") == Boolean.TRUE)
                    .setSettleS(number(declared, "settle_s"))
                    .setTimeoutS(number(declared, "check_timeout_s")));
        }
        if (number(declared, "max_attempts") > 0) {
            terms.setRetry(RetryTerms.newBuilder()
                    .setMaxAttempts((int) number(declared, "max_attempts"))
                    .setBaseS(1)
                    .setCapS(600));
        }
        return terms.build();
    }

    private static String text(Map<?, ?> declared, String name) {
        return declared.get(name) instanceof String text ? text : "";
    }

    private static double number(Map<?, ?> declared, String name) {
        return declared.get(name) instanceof Number number ? number.doubleValue() : 0;
    }
}
