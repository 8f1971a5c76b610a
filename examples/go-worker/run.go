package worker

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"runtime/debug"
	"syscall"
	"time"

	pb "quorate.io/worker/quoratev1"
)

var (
	errCancelled = errors.New("the task was cancelled")
	errLease     = errors.New("the node was not heard of for too long, so the task must not run here any more")
)

// run is one run of one task, from its arrival to its end.
type run struct {
	task      *Task
	arguments []byte
	limit     time.Duration
	expires   time.Time // the task must not start after this time; zero means no expiry
	lease     uint64
	isCheck   bool
	isStarted bool
	isDropped bool // its outcome must not be reported
	ctx       context.Context
	stop      context.CancelCauseFunc
}

func newRun(w *Worker, task *pb.TaskRun) *run {
	current := &run{
		task:      &Task{Key: task.Key, Attempt: task.Attempt, Handler: task.Handler, Kind: task.Kind, Trace: task.Trace, number: task.Number},
		arguments: task.Arguments,
		limit:     time.Duration(task.TimeLeftS * float64(time.Second)),
		lease:     task.Lease,
		isCheck:   task.IsQuestion,
	}
	if task.ExpiresInS != nil {
		current.expires = w.ackedAt.Add(time.Duration(*task.ExpiresInS * float64(time.Second)))
	}
	current.ctx, current.stop = context.WithCancelCause(context.Background())
	current.task.report = func(done, total float64, note string) {
		report := &pb.TaskProgress{Number: task.Number, Done: done, Note: note}
		if total != 0 {
			report.Total = &total
		}
		w.mutex.Lock()
		defer w.mutex.Unlock()
		if w.runs[task.Number] == current {
			w.reports[task.Number] = report
			w.wakeLocked()
		}
	}
	return current
}

// serveSlot runs tasks sequentially on a dedicated OS thread, so that it can measure their CPU time.
func (w *Worker) serveSlot() {
	runtime.LockOSThread()
	for {
		current := w.next()
		end := w.execute(current)
		end.Number = current.task.number
		current.stop(nil)
		w.mutex.Lock()
		if !current.isDropped {
			delete(w.runs, end.Number)
			delete(w.reports, end.Number)
			w.ends = append(w.ends, end)
			w.wakeLocked()
		}
		w.mutex.Unlock()
	}
}

// next waits for a task that may start. Tasks whose lease is not held are returned to the node.
func (w *Worker) next() *run {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	for {
		for len(w.queue) == 0 {
			w.work.Wait()
		}
		current := w.queue[0]
		w.queue = w.queue[1:]
		switch {
		case current.isDropped:
		case current.lease != 0 && !w.isHeld(current.lease):
			w.giveBack(current)
			w.wakeLocked()
		default:
			current.isStarted = true
			return current
		}
	}
}

func (w *Worker) execute(current *run) (end *pb.TaskEnd) {
	entry, ok := w.handlers[current.task.Handler]
	if !ok {
		return failed(Final(fmt.Errorf("this worker has no handler %q", current.task.Handler)))
	}
	var err error
	if current.task.Args, current.task.Named, err = decodeArguments(current.arguments); err != nil {
		return failed(Final(err))
	}
	ctx := current.ctx
	if current.limit > 0 {
		limited, cancel := context.WithTimeout(ctx, current.limit)
		defer cancel()
		ctx = limited
	}
	started, startedCPU := time.Now(), threadCPU()
	if !current.expires.IsZero() && !started.Before(current.expires) {
		return &pb.TaskEnd{Status: pb.TaskEnd_EXPIRED, Error: fmt.Sprintf("it had not begun when it expired, %s ago", started.Sub(current.expires))}
	}
	defer func() {
		if panicked := recover(); panicked != nil {
			end = failed(fmt.Errorf("panic: %v", panicked))
			end.Traceback = string(debug.Stack())
		}
		end.WallS = time.Since(started).Seconds()
		end.CpuS = (threadCPU() - startedCPU).Seconds()
		end.Output = current.task.output.take()
	}()
	if current.isCheck {
		answer, why, err := entry.options.Check(ctx, current.task)
		if err != nil {
			return failed(err)
		}
		return &pb.TaskEnd{Answer: string(answer), Why: why}
	}
	result, err := entry.handler(ctx, current.task)
	if err != nil {
		end = failed(err)
		switch cause := context.Cause(ctx); {
		case cause == nil:
		case errors.Is(cause, context.DeadlineExceeded):
			end.Status = pb.TaskEnd_TIMED_OUT
			end.Error = fmt.Sprintf("handler %q ran longer than its timeout_s of %g", current.task.Handler, current.limit.Seconds())
		case errors.Is(cause, errLease):
			end.Status, end.Error = pb.TaskEnd_LOST, errLease.Error()
		default:
			end.Status = pb.TaskEnd_CANCELLED
		}
		if end.Traceback == "" {
			end.Traceback = sourceLocation(entry.handler)
		}
		return end
	}
	if result == nil {
		return &pb.TaskEnd{}
	}
	encoded, err := Encode(result)
	if err != nil {
		return failed(Final(err))
	}
	return &pb.TaskEnd{Result: encoded}
}

func failed(err error) *pb.TaskEnd {
	name := className(err)
	end := &pb.TaskEnd{Status: pb.TaskEnd_FAILED, Error: name + ": " + err.Error(), ErrorClasses: []string{name}}
	var after later
	if errors.As(err, &after) {
		seconds := after.after.Seconds()
		end.RetryAfterS = &seconds
	}
	var last final
	end.IsFinal = errors.As(err, &last)
	return end
}

// sourceLocation returns a handler's source location, because Go errors carry no stack trace.
func sourceLocation(handler Handler) string {
	function := runtime.FuncForPC(reflect.ValueOf(handler).Pointer())
	file, line := function.FileLine(function.Entry())
	return fmt.Sprintf("returned by %s (%s:%d)", function.Name(), file, line)
}

func threadCPU() time.Duration {
	const ofThisThread = 1 // RUSAGE_THREAD
	var usage syscall.Rusage
	if syscall.Getrusage(ofThisThread, &usage) != nil {
		return 0
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func (o Options) terms(name string) *pb.HandlerTerms {
	terms := &pb.HandlerTerms{
		Name: name, Version: o.Version, Lane: o.Lane, Guarantee: o.Guarantee,
		TimeoutS: o.Timeout.Seconds(), MaxRunning: uint32(o.MaxRunning),
	}
	if o.Check != nil {
		terms.Check = &pb.CheckOfHandler{IsFencing: o.IsFencing, SettleS: o.Settle.Seconds()}
		if o.CheckAlways {
			terms.Check.When = "always"
		}
	}
	if o.MaxAttempts > 0 {
		terms.Retry = &pb.RetryTerms{MaxAttempts: uint32(o.MaxAttempts), BaseS: 1, CapS: 600}
	}
	return terms
}
