// Package worker runs tasks of a Quorate node in Go.
//
//	w := worker.New("node1:7402", worker.Slots(16))
//	w.Handle("send_mail", sendMail, worker.Options{Timeout: 10 * time.Second})
//	err := w.Run(ctx)
//
// The protocol is defined in workers.proto. Tasks keep running while a broken stream is reopened. A task must not
// outlive its lease, but Go cannot kill a goroutine. So the task's context is cancelled a second before its lease ends,
// and the process exits if the task is still running at the end.
package worker

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	pb "quorate.io/worker/quoratev1"
)

const (
	protocol        = 1
	messageBytesMax = 16 << 20
	endsMax         = 200 // outcomes per message; endsBytes keeps a message far below the size limit
	endsBytes       = 4 << 20
	beatEvery       = time.Second
	leaseMargin     = time.Second
	reconnectMin    = 100 * time.Millisecond
	reconnectMax    = 5 * time.Second
	outlivedExit    = 72
)

// Worker connects to one node and runs its tasks.
type Worker struct {
	node, name, token string
	slots             int
	credentials       credentials.TransportCredentials
	handlers          map[string]registered

	mutex   sync.Mutex // guards all following fields
	work    *sync.Cond // signaled when a task may be able to start
	wakeups chan struct{}
	session string
	queue   []*run
	runs    map[uint64]*run // received and unfinished tasks, by number
	ends    []*pb.TaskEnd   // outcomes that have not been sent
	reports map[uint64]*pb.TaskProgress
	unacked []*pb.TasksEnded // sent, but not acknowledged
	resend  []*pb.TasksEnded // unacknowledged messages that must be resent
	serial  uint64
	beats   map[uint64]time.Time
	ackedAt time.Time // the send time of the last acknowledged heartbeat
	lease   uint64
	until   time.Time // the end of the lease
	leaving bool
	// The state of the current stream.
	isWelcome, sentLeaving, drained bool
}

type registered struct {
	handler Handler
	options Options
}

// Setting configures a Worker.
type Setting func(*Worker)

// Slots sets the maximum number of concurrent tasks.
func Slots(slots int) Setting { return func(w *Worker) { w.slots = slots } }

// Name sets the worker's display name.
func Name(name string) Setting { return func(w *Worker) { w.name = name } }

// Token sets the token from the node's --workers-token-file. Never pass it on the command line.
func Token(token string) Setting { return func(w *Worker) { w.token = token } }

// TLS encrypts the stream, and presents the worker's certificate if it has one.
func TLS(c credentials.TransportCredentials) Setting { return func(w *Worker) { w.credentials = c } }

// New returns a worker for the node whose --workers-listen address is "host:port".
func New(node string, settings ...Setting) *Worker {
	host, _ := os.Hostname()
	w := &Worker{
		node: node, name: fmt.Sprintf("%s-%d", host, os.Getpid()), slots: 8, credentials: insecure.NewCredentials(),
		handlers: map[string]registered{}, wakeups: make(chan struct{}, 1), runs: map[uint64]*run{},
		reports: map[uint64]*pb.TaskProgress{}, beats: map[uint64]time.Time{},
	}
	w.work = sync.NewCond(&w.mutex)
	for _, set := range settings {
		set(w)
	}
	return w
}

// Handle registers a handler. Call it before Run.
func (w *Worker) Handle(name string, handler Handler, options Options) {
	w.handlers[name] = registered{handler, options}
}

// Run serves until the context is cancelled and the running tasks have ended. It returns an error if the node refuses
// the worker.
func (w *Worker) Run(ctx context.Context) error {
	for range w.slots {
		go w.serveSlot()
	}
	go w.watchLeases()
	stop := context.AfterFunc(ctx, func() {
		w.mutex.Lock()
		w.leaving = true
		w.mutex.Unlock()
		w.wake()
	})
	defer stop()
	connection, err := grpc.NewClient(w.node, grpc.WithTransportCredentials(w.credentials),
		// Without pings, a connection that a NAT has dropped would not be replaced for many minutes.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 10 * time.Second}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(messageBytesMax), grpc.MaxCallSendMsgSize(messageBytesMax)))
	if err != nil {
		return err
	}
	defer connection.Close()
	wait := reconnectMin
	for {
		started := time.Now()
		err := w.serveStream(pb.NewWorkersClient(connection))
		switch status.Code(err) {
		case codes.InvalidArgument, codes.Unauthenticated, codes.FailedPrecondition, codes.Unimplemented:
			return fmt.Errorf("node %s refuses this worker: %s", w.node, status.Convert(err).Message())
		}
		if ctx.Err() != nil {
			return nil
		}
		if wait *= 2; time.Since(started) > reconnectMax {
			wait = reconnectMin
		}
		text := "the stream to the node ended; trying again"
		if !w.wasWelcomed() { // a node that rejects a certificate just closes the connection
			text = "the node says nothing: is it there, and does it accept the certificate of this worker? Trying again"
		}
		slog.Warn(text, "node", w.node, "why", err)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(min(wait, reconnectMax)):
		}
	}
}

// wasWelcomed reports whether the node answered on the last stream.
func (w *Worker) wasWelcomed() bool {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	return w.isWelcome
}

// serveStream serves one stream until it ends.
func (w *Worker) serveStream(client pb.WorkersClient) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	if w.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+w.token)
	}
	stream, err := client.Work(ctx)
	if err != nil {
		return err
	}
	if stream.Send(w.hello()) != nil {
		_, err = stream.Recv() // Recv returns the actual reason
		return err
	}
	ended := make(chan error, 1)
	go func() {
		for {
			message, err := stream.Recv()
			if err != nil {
				ended <- err
				return
			}
			w.handle(message)
		}
	}()
	beat := time.NewTicker(beatEvery)
	defer beat.Stop()
	for number := uint64(1); ; {
		outgoing, isFinished := w.outgoing()
		if isFinished {
			_ = stream.CloseSend()
			return <-ended
		}
		for _, message := range outgoing {
			if stream.Send(message) != nil {
				return <-ended
			}
		}
		select {
		case err := <-ended:
			return err
		case <-w.wakeups:
		case <-beat.C:
			if stream.Send(w.beat(number)) != nil {
				return <-ended
			}
			number++
		}
	}
}

// hello returns the first message of a stream.
func (w *Worker) hello() *pb.FromWorker {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	hello := &pb.WorkerHello{Protocol: protocol, Name: w.name, Slots: uint32(w.slots), Session: w.session}
	for name, entry := range w.handlers {
		hello.Handlers = append(hello.Handlers, entry.options.terms(name))
	}
	for number := range w.runs {
		hello.Numbers = append(hello.Numbers, number)
	}
	for _, end := range w.ends {
		hello.Numbers = append(hello.Numbers, end.Number)
	}
	for _, batch := range w.unacked {
		for _, end := range batch.Tasks {
			hello.Numbers = append(hello.Numbers, end.Number)
		}
	}
	clear(w.beats)
	w.ackedAt = time.Now()
	w.beats[0] = w.ackedAt
	w.isWelcome, w.sentLeaving, w.drained = false, false, false
	return &pb.FromWorker{Word: &pb.FromWorker_Hello{Hello: hello}}
}

// outgoing returns the messages to send now, and whether the stream is finished.
func (w *Worker) outgoing() ([]*pb.FromWorker, bool) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	var outgoing []*pb.FromWorker
	if !w.isWelcome {
		return nil, false
	}
	for _, batch := range w.resend {
		outgoing = append(outgoing, &pb.FromWorker{Word: &pb.FromWorker_Ended{Ended: batch}})
	}
	w.resend = nil
	for len(w.ends) > 0 {
		count, size := 0, 0
		for count < min(len(w.ends), endsMax) && size < endsBytes {
			size += len(w.ends[count].Result)
			count++
		}
		w.serial++
		batch := &pb.TasksEnded{Serial: w.serial, Tasks: w.ends[:count:count]}
		w.ends = w.ends[count:]
		w.unacked = append(w.unacked, batch)
		outgoing = append(outgoing, &pb.FromWorker{Word: &pb.FromWorker_Ended{Ended: batch}})
	}
	for number, report := range w.reports {
		outgoing = append(outgoing, &pb.FromWorker{Word: &pb.FromWorker_Progress{Progress: report}})
		delete(w.reports, number)
	}
	if w.leaving && !w.sentLeaving {
		w.sentLeaving = true
		outgoing = append(outgoing, &pb.FromWorker{Word: &pb.FromWorker_Leaving{Leaving: &pb.Leaving{}}})
	}
	return outgoing, w.drained && len(outgoing) == 0 && len(w.runs) == 0 && len(w.unacked) == 0
}

func (w *Worker) beat(number uint64) *pb.FromWorker {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	w.beats[number] = time.Now()
	return &pb.FromWorker{Word: &pb.FromWorker_Beat{Beat: &pb.WorkerBeat{Number: number}}}
}

// handle processes a message from the node.
func (w *Worker) handle(message *pb.ToWorker) {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	for len(w.unacked) > 0 && w.unacked[0].Serial <= message.Heard {
		w.unacked = w.unacked[1:]
	}
	switch body := message.Word.(type) {
	case *pb.ToWorker_Welcome:
		w.isWelcome = true
		w.resend = append([]*pb.TasksEnded(nil), w.unacked...)
		if !body.Welcome.IsResumed {
			w.startSession(body.Welcome.Session)
		}
	case *pb.ToWorker_Run:
		for _, task := range body.Run.Tasks {
			current := newRun(w, task)
			w.runs[task.Number] = current
			w.queue = append(w.queue, current)
		}
		w.work.Broadcast()
	case *pb.ToWorker_Cancel:
		for _, number := range body.Cancel.Numbers {
			if current := w.runs[number]; current != nil {
				current.stop(errCancelled)
				w.giveBack(current)
			}
		}
	case *pb.ToWorker_Recall:
		for _, number := range body.Recall.Numbers {
			if current := w.runs[number]; current != nil {
				w.giveBack(current)
			}
		}
	case *pb.ToWorker_Beat:
		// Count from when the heartbeat was sent, so that network delay cannot extend a lease or an expiry.
		if sent, ok := w.beats[body.Beat.Number]; ok {
			for number := range w.beats {
				if number < body.Beat.Number {
					delete(w.beats, number)
				}
			}
			w.ackedAt, w.lease = sent, body.Beat.Lease
			w.until = sent.Add(time.Duration(body.Beat.LeaseLeftS * float64(time.Second)))
		}
	case *pb.ToWorker_Drain:
		w.drained = true
	}
	w.wakeLocked()
}

// startSession starts a new session. The node has reassigned the current tasks, so they are stopped and not reported.
func (w *Worker) startSession(session string) {
	for _, current := range w.runs {
		current.isDropped = true
		current.stop(errCancelled)
	}
	w.session, w.serial, w.queue, w.ends, w.unacked, w.resend = session, 0, nil, nil, nil, nil
	clear(w.runs)
	clear(w.reports)
}

// giveBack returns a task to the node, unless it has started.
func (w *Worker) giveBack(current *run) {
	if !current.isStarted {
		current.isDropped = true // its entry in the queue will be skipped
		delete(w.runs, current.task.number)
		w.ends = append(w.ends, &pb.TaskEnd{Number: current.task.number, Status: pb.TaskEnd_RETURNED})
	}
}

func (w *Worker) wake() {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	w.wakeLocked()
}

func (w *Worker) wakeLocked() {
	select {
	case w.wakeups <- struct{}{}:
	default:
	}
}

// watchLeases stops tasks whose lease is about to end, and exits the process if they do not stop.
func (w *Worker) watchLeases() {
	for range time.Tick(100 * time.Millisecond) {
		w.mutex.Lock()
		for _, current := range w.runs {
			if current.isStarted && current.lease != 0 && !w.isHeld(current.lease) {
				current.stop(errLease)
				if current.lease != w.lease || time.Now().After(w.until) {
					fmt.Fprintf(os.Stderr, "task %d of %s does not stop, and its lease is over: the process ends\n", current.task.Key, current.task.Handler)
					os.Exit(outlivedExit)
				}
			}
		}
		w.mutex.Unlock()
	}
}

func (w *Worker) isHeld(lease uint64) bool {
	return lease == w.lease && time.Now().Before(w.until.Add(-leaseMargin))
}
