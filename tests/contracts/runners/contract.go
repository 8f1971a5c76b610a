// The handlers of the contract, see sync_handlers.py.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"quorate.io/worker"
)

const limit = 300 * time.Millisecond

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	settings, err := worker.FromEnvironment()
	if err != nil {
		log.Fatal(err)
	}
	w := worker.New(os.Args[1], settings...)
	plain := worker.Options{}
	limited := worker.Options{Timeout: limit}
	w.Handle("echo", echo, plain)
	w.Handle("join", join, plain)
	w.Handle("nothing", nothing, plain)
	w.Handle("about", about, plain)
	w.Handle("traced", traced, plain)
	w.Handle("fail", fail, plain)
	w.Handle("come_back", comeBack, plain)
	w.Handle("unsendable", unsendable, plain)
	w.Handle("swell", swell, plain)
	w.Handle("crash", crash, plain)
	w.Handle("wait", wait, plain)
	w.Handle("alone", wait, worker.Options{MaxRunning: 1})
	w.Handle("limited", sleep, limited)
	w.Handle("finish", finish, limited)
	w.Handle("deaf", waitDeaf, limited)
	w.Handle("stubborn", waitDeaf, plain)
	w.Handle("look_up", lookUp, plain)
	w.Handle("report", report, plain)
	w.Handle("speak", speak, plain)
	w.Handle("burn", burn, plain)
	w.Handle("nap", nap, plain)
	w.Handle("pay", nothing, worker.Options{
		Guarantee: "exactly-once", Check: wasPaid, Settle: 100 * time.Millisecond,
	})
	if err := w.Run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func echo(_ context.Context, task *worker.Task) (any, error) { return task.Args[0], nil }

func join(_ context.Context, task *worker.Task) (any, error) {
	left, err := worker.Argument[string](task, 0, "left")
	if err != nil {
		return nil, err
	}
	right, err := worker.Argument[string](task, 1, "right")
	return left + "-" + right, err
}

func nothing(context.Context, *worker.Task) (any, error) { return nil, nil }

func about(_ context.Context, task *worker.Task) (any, error) {
	return []any{task.Key, task.Attempt, task.Handler, task.Kind}, nil
}

func traced(_ context.Context, task *worker.Task) (any, error) { return task.Trace, nil }

type ValueError struct{ text string }

func (e ValueError) Error() string { return e.text }

func fail(_ context.Context, task *worker.Task) (any, error) {
	message, _ := worker.Argument[string](task, 0, "message")
	return nil, ValueError{message}
}

func comeBack(_ context.Context, task *worker.Task) (any, error) {
	seconds, _ := worker.Argument[float64](task, 0, "after_s")
	return nil, worker.RetryLater(time.Duration(seconds*float64(time.Second)), "not now")
}

func unsendable(context.Context, *worker.Task) (any, error) { return make(chan int), nil }

func swell(_ context.Context, task *worker.Task) (any, error) {
	size, err := worker.Argument[int](task, 0, "size_bytes")
	return make([]byte, size), err
}

func crash(context.Context, *worker.Task) (any, error) {
	return nil, syscall.Kill(os.Getpid(), syscall.SIGKILL)
}

func texts(task *worker.Task) (started, goes string) {
	started, _ = worker.Argument[string](task, 0, "started")
	goes, _ = worker.Argument[string](task, 1, "go")
	return started, goes
}

func touch(path string) { _ = os.WriteFile(path, nil, 0o600) }

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func wait(ctx context.Context, task *worker.Task) (any, error) {
	started, goes := texts(task)
	touch(started)
	for !exists(goes) {
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(2 * time.Millisecond):
		}
	}
	return nil, nil
}

// waitDeaf waits for `go`, whatever the context says.
func waitDeaf(_ context.Context, task *worker.Task) (any, error) {
	started, goes := texts(task)
	touch(started)
	for !exists(goes) {
		time.Sleep(10 * time.Millisecond)
	}
	touch(started + ".ended")
	return nil, nil
}

func sleep(ctx context.Context, _ *worker.Task) (any, error) {
	<-ctx.Done()
	return nil, context.Cause(ctx)
}

func finish(ctx context.Context, _ *worker.Task) (any, error) {
	<-ctx.Done()
	return "finished", nil
}

func lookUp(ctx context.Context, task *worker.Task) (any, error) {
	started, _ := texts(task)
	touch(started)
	<-ctx.Done()
	touch(started + ".stopped")
	return nil, nil
}

func report(_ context.Context, task *worker.Task) (any, error) {
	goes, err := worker.Argument[string](task, 0, "go")
	task.Progress(1, 3, "one of three")
	for err == nil && !exists(goes) {
		time.Sleep(2 * time.Millisecond)
	}
	return nil, err
}

func speak(_ context.Context, task *worker.Task) (any, error) {
	text, err := worker.Argument[string](task, 0, "text")
	fmt.Fprintln(task.Output(), "printed", text)
	task.Logger().Info("logged " + text)
	return nil, err
}

func burn(_ context.Context, task *worker.Task) (any, error) {
	ms, err := worker.Argument[int](task, 0, "for_ms")
	for end := threadCPU() + time.Duration(ms)*time.Millisecond; threadCPU() < end; {
	}
	return nil, err
}

func threadCPU() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_THREAD, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func nap(_ context.Context, task *worker.Task) (any, error) {
	ms, err := worker.Argument[int](task, 0, "for_ms")
	time.Sleep(time.Duration(ms) * time.Millisecond)
	return nil, err
}

func wasPaid(_ context.Context, task *worker.Task) (worker.Answer, string, error) {
	said, _ := worker.Argument[string](task, 0, "said")
	switch said {
	case "yes":
		return worker.Done, "the books say so", nil
	case "no":
		return worker.NotDone, "the books say so", nil
	case "fail":
		return worker.Unknown, "", errors.New("the bank is closed")
	}
	return worker.Unknown, "the books do not say", nil
}
