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
	hasBegun  bool
	isDropped bool // its outcome must not be reported
	ctx       context.Context
	stop      context.CancelCauseFunc
}

func newRun(w *Worker, task *pb.TaskRun) *run {
	each := &run{
		task:      &Task{Key: task.Key, Attempt: task.Attempt, Handler: task.Handler, Kind: task.Kind, Trace: task.Trace, number: task.Number},
		arguments: task.Arguments,
		limit:     time.Duration(task.TimeLeftS * float64(time.Second)),
		lease:     task.Lease,
		isCheck:   task.IsQuestion,
	}
	if task.ExpiresInS != nil {
		each.expires = w.heard.Add(time.Duration(*task.ExpiresInS * float64(time.Second)))
	}
	each.ctx, each.stop = context.WithCancelCause(context.Background())
	each.task.report = func(done, total float64, note string) {
		report := &pb.TaskProgress{Number: task.Number, Done: done, Note: note}
		if total != 0 {
			report.Total = &total
		}
		w.mutex.Lock()
		defer w.mutex.Unlock()
		if w.runs[task.Number] == each {
			w.reports[task.Number] = report
			w.wakeLocked()
		}
	}
	return each
}

// serveSlot runs tasks sequentially on a dedicated OS thread, so that it can measure their CPU time.
func (w *Worker) serveSlot() {
	runtime.LockOSThread()
	for {
		each := w.next()
		end := w.carryOut(each)
		end.Number = each.task.number
		each.stop(nil)
		w.mutex.Lock()
		if !each.isDropped {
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
		each := w.queue[0]
		w.queue = w.queue[1:]
		switch {
		case each.isDropped:
		case each.lease != 0 && !w.isHeld(each.lease):
			w.giveBack(each)
			w.wakeLocked()
		default:
			each.hasBegun = true
			return each
		}
	}
}

func (w *Worker) carryOut(each *run) (end *pb.TaskEnd) {
	known, ok := w.handlers[each.task.Handler]
	if !ok {
		return failed(Final(fmt.Errorf("this worker has no handler %q", each.task.Handler)))
	}
	var err error
	if each.task.Args, each.task.Named, err = decodeArguments(each.arguments); err != nil {
		return failed(Final(err))
	}
	ctx := each.ctx
	if each.limit > 0 {
		limited, cancel := context.WithTimeout(ctx, each.limit)
		defer cancel()
		ctx = limited
	}
	began, beganCPU := time.Now(), threadCPU()
	if !each.expires.IsZero() && !began.Before(each.expires) {
		return &pb.TaskEnd{Status: pb.TaskEnd_EXPIRED, Error: fmt.Sprintf("it had not begun when it expired, %s ago", began.Sub(each.expires))}
	}
	defer func() {
		if panicked := recover(); panicked != nil {
			end = failed(fmt.Errorf("panic: %v", panicked))
			end.Traceback = string(debug.Stack())
		}
		end.WallS = time.Since(began).Seconds()
		end.CpuS = (threadCPU() - beganCPU).Seconds()
		end.Output = each.task.output.take()
	}()
	if each.isCheck {
		answer, why, err := known.options.Check(ctx, each.task)
		if err != nil {
			return failed(err)
		}
		return &pb.TaskEnd{Answer: string(answer), Why: why}
	}
	result, err := known.handler(ctx, each.task)
	if err != nil {
		end = failed(err)
		switch cause := context.Cause(ctx); {
		case cause == nil:
		case errors.Is(cause, context.DeadlineExceeded):
			end.Status = pb.TaskEnd_TIMED_OUT
			end.Error = fmt.Sprintf("handler %q ran longer than its timeout_s of %g", each.task.Handler, each.limit.Seconds())
		case errors.Is(cause, errLease):
			end.Status, end.Error = pb.TaskEnd_LOST, errLease.Error()
		default:
			end.Status = pb.TaskEnd_CANCELLED
		}
		if end.Traceback == "" {
			end.Traceback = whereIs(known.handler)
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

// whereIs returns a handler's source location, because Go errors carry no stack trace.
func whereIs(handler Handler) string {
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
