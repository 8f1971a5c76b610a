package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"reflect"
	"strings"
	"sync"
	"time"
)

// Handler runs one task. Its result must be nil or a value that Encode supports.
//
// Return when the context is cancelled: the task has timed out, was cancelled, or has lost its lease. After an error,
// the task is retried by its retry policy. Use RetryLater to choose the delay, or Final to prevent a retry.
type Handler func(ctx context.Context, task *Task) (any, error)

// Check reports whether a task's effect has happened (Done, NotDone or Unknown), with a human-readable reason.
type Check func(ctx context.Context, task *Task) (Answer, string, error)

// Answer is the result of a Check.
type Answer string

const (
	Done    Answer = "done"
	NotDone Answer = "not done"
	Unknown Answer = "unknown"
)

// Options configures a handler. The zero value selects the defaults.
type Options struct {
	Version     string
	Lane        string // "cpu-short", "cpu-long", "io-short" or "io-long"; default: chosen by measurement
	Guarantee   string // "at-least-once", "exactly-once" (needs a Check) or "at-most-once"; default: the cluster's
	Timeout     time.Duration
	MaxRunning  int // concurrency limit on each node
	MaxAttempts int // default: 10
	Check       Check
	CheckAlways bool          // call the check before the first attempt too
	IsFencing   bool          // the target system rejects a second effect with the same key
	Settle      time.Duration // without IsFencing: time to wait for a late effect before checking
}

// Task describes one run of a task, and lets its handler report progress and output.
type Task struct {
	Key     uint64 // the same in every attempt; use it as an idempotency key
	Attempt uint32 // increases with each attempt; use it as a fencing token
	Handler string
	Kind    string
	Trace   string // W3C traceparent of the submit, for OpenTelemetry; empty if it was not traced
	Args    []any
	Named   map[string]any

	number uint64
	output output
	report func(done, total float64, note string)
}

// Progress reports the task's progress. A total of 0 means that it is unknown.
func (t *Task) Progress(done, total float64, note string) { t.report(done, total, note) }

// Output returns a writer whose last part is stored with the task.
func (t *Task) Output() io.Writer { return &t.output }

// Logger returns a logger that writes to Output.
func (t *Task) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(&t.output, nil)) }

// Argument reads an argument by position or by name into a variable of type T.
func Argument[T any](task *Task, position int, name string) (T, error) {
	var wanted T
	value, ok := task.Named[name]
	if !ok && position < len(task.Args) {
		value, ok = task.Args[position], true
	}
	if !ok {
		return wanted, Final(fmt.Errorf("the argument %q is missing", name))
	}
	if typed, ok := value.(T); ok {
		return typed, nil
	}
	target := reflect.TypeOf(&wanted).Elem()
	if value != nil && isNumber(reflect.TypeOf(value)) && isNumber(target) {
		converted := reflect.ValueOf(value).Convert(target)
		if converted.Convert(reflect.TypeOf(value)).Interface() == value {
			return converted.Interface().(T), nil
		}
	}
	return wanted, Final(fmt.Errorf("the argument %q is a %T, but the handler expects a %s", name, value, target))
}

func isNumber(t reflect.Type) bool { return t.Kind() >= reflect.Int && t.Kind() <= reflect.Float64 }

type later struct {
	after time.Duration
	error
}

// RetryLater returns an error that schedules the next attempt after at least the given delay.
func RetryLater(after time.Duration, why string) error { return later{after, errors.New(why)} }

type final struct{ error }

func (f final) Unwrap() error { return f.error }

// Final wraps an error so that the task fails permanently.
func Final(err error) error { return final{err} }

// className returns an error's type name for messages and retry rules. It is "Error" for standard library errors.
func className(err error) string {
	for {
		name := strings.TrimLeft(reflect.TypeOf(err).String(), "*")
		inner := errors.Unwrap(err)
		if _, isFinal := err.(final); isFinal && inner != nil {
			err = inner
			continue
		}
		if strings.HasPrefix(name, "errors.") || strings.HasPrefix(name, "fmt.") {
			return "Error"
		}
		return name
	}
}

const outputBytesMax = 16_000

type output struct {
	sync.Mutex
	text []byte
}

func (o *output) Write(text []byte) (int, error) {
	o.Lock()
	defer o.Unlock()
	o.text = append(o.text, text...)
	if over := len(o.text) - outputBytesMax; over > 0 {
		o.text = append([]byte(nil), o.text[over:]...)
	}
	return len(text), nil
}

func (o *output) take() string {
	o.Lock()
	defer o.Unlock()
	return strings.ToValidUTF8(string(o.text), "?")
}
