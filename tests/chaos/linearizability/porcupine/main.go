// Command histories asks Porcupine whether the history of each key is linearizable: the second opinion beside search.py.
//
// A line of its input is one history, a line of its output Porcupine's verdict. With a folder as argument it draws each history there that is
// Illegal. The specification of a key (key.go) was written apart from key_model.py and decides by exact sessions, not by intervals. What the
// record of a call leaves open is tried in every way (sessions.go).
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

const patience = 10 * time.Second // for one key, which takes milliseconds; then it is Unknown

type history struct {
	Key   int64
	Calls []recorded
}

type recorded struct {
	Call     call
	Answer   *answer // null: none came
	Invoked  int64
	Returned int64
}

// call was applied under a session from Lowest to Highest. Number is the record's after for a claim, else the attempt.
type call struct {
	Act             string
	Lowest, Highest int64
	Number          int64
}

// answer has an attempt and a session if it is that to a claim.
type answer struct {
	Word             string
	Attempt, Session int64
}

var unanswered = answer{Word: "unanswered"}

func main() {
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var next history
		if err := input.Decode(&next); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		model, operations := asked(next.Calls)
		verdict := porcupine.CheckOperationsTimeout(model, operations, patience)
		if verdict == porcupine.Illegal && len(os.Args) > 1 {
			_, found := porcupine.CheckOperationsVerbose(model, operations, patience)
			if err := porcupine.VisualizePath(model, found, filepath.Join(os.Args[1], fmt.Sprintf("key%d.html", next.Key))); err != nil {
				log.Fatal(err)
			}
		}
		if err := output.Encode(verdict); err != nil {
			log.Fatal(err)
		}
	}
}

// asked puts a history as Porcupine wants it: a call without an answer returns at the end of time.
func asked(calls []recorded) (porcupine.Model, []porcupine.Operation) {
	named := sessions{0}
	var operations []porcupine.Operation
	for place, each := range calls {
		if each.Call.Lowest == each.Call.Highest {
			named = append(named, each.Call.Lowest)
		}
		heard, returned := unanswered, int64(math.MaxInt64)
		if each.Answer != nil {
			heard, returned = *each.Answer, each.Returned
			named = append(named, heard.Session)
		} else if each.Call.Act == "is_executed" {
			continue // it changed nothing and said nothing
		}
		operations = append(operations, porcupine.Operation{
			ClientId: place, // a line of the picture for each
			Input:    each.Call,
			Call:     each.Invoked,
			Output:   heard,
			Return:   returned,
		})
	}
	slices.Sort(named)
	return modelOf(slices.Compact(named)), operations
}

func modelOf(named sessions) porcupine.Model {
	model := porcupine.NondeterministicModel{
		Init: func() []any { return []any{named.start()} },
		Step: func(state, input, output any) []any {
			var next []any
			for _, each := range named.step(state.(key), input.(call), output.(answer)) {
				next = append(next, each)
			}
			return next
		},
		DescribeState: func(state any) string { return fmt.Sprintf("%+v", state) },
	}
	return model.ToModel()
}
