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

// Handler runs one task. Its result must be something that Encode knows; nil: none.
//
// The context ends when the task's time is over, when it was cancelled, or when it must not run here any more: return then. An error means
// that the task has failed and runs again, as its retries say; RetryLater says when, Final that it need not.
type Handler func(ctx context.Context, task *Task) (any, error)

// Check says whether a task had its effect: Done, NotDone, or Unknown, and for people where it knows that from.
type Check func(ctx context.Context, task *Task) (Answer, string, error)

// Answer of a check.
type Answer string

const (
	Done    Answer = "done"
	NotDone Answer = "not done"
	Unknown Answer = "unknown"
)

// Options of a handler; the zero value is a good one.
type Options struct {
	Version     string
	Lane        string // "": measured; "cpu-short", "cpu-long", "io-short", "io-long"
	Guarantee   string // "": the cluster's; "at-least-once", "exactly-once" (needs a Check), "at-most-once"
	Timeout     time.Duration
	MaxRunning  int // on one node
	MaxAttempts int // 0: ten
	Check       Check
	CheckAlways bool          // before the first run too
	IsFencing   bool          // an effect that is still on its way is excluded by the check itself
	Settle      time.Duration // if not: for so long it may be on its way
}

// Task is what a handler is told, and what it may say of itself.
type Task struct {
	Key     uint64 // the same in all attempts: pass it on as idempotency key
	Attempt uint32 // rises: pass it on as fencing token
	Handler string
	Kind    string
	Trace   string // W3C traceparent of the submit, to go on from with OpenTelemetry; "": it was in no trace
	Args    []any
	Named   map[string]any

	number uint64
	output output
	report func(done, total float64, note string)
}

// Progress tells whoever follows the task how far it is; total 0: not known.
func (t *Task) Progress(done, total float64, note string) { t.report(done, total, note) }

// Output is kept with the task, its last part.
func (t *Task) Output() io.Writer { return &t.output }

// Logger writes to Output.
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

// RetryLater ends the attempt; the next begins after so long, not before.
func RetryLater(after time.Duration, why string) error { return later{after, errors.New(why)} }

type final struct{ error }

func (f final) Unwrap() error { return f.error }

// Final ends the task: running it again cannot help.
func Final(err error) error { return final{err} }

// className of an error, for people and for rules of retries: that of its type, "Error" for those of the standard library.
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
