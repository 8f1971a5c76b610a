package main

import "strconv"

// phase is what stands of the newest claim.
type phase string

const (
	unclaimed phase = "unclaimed"
	held      phase = "held"
	failed    phase = "failed"
	withdrawn phase = "withdrawn"
)

// key is what the ledger knows of one key. After is that of the record that was claimed.
type key struct {
	executed               bool
	phase                  phase
	after, attempt, holder int64
	disturbed              bool   // an attempt of this record before this one may have had its effect
	closed                 string // see sessions
}

// circumstance is what the ledger knew when it answered, and who recorded the call perhaps did not.
type circumstance struct {
	caller                 int64 // its session
	callerOpen, holderOpen bool
	own                    bool // caller and holder are the same
}

// apply gives the one right answer to a call, and the key after it. ok is false for a call that is refused.
func (k key) apply(c call, now circumstance) (said answer, next key, ok bool) {
	switch c.Act {
	case "is_executed":
		return answer{Word: strconv.FormatBool(k.executed)}, k, true
	case "execute":
		said, next = k.execute(now)
		return said, next, true
	case "execute claimed":
		said, next = k.executeClaimed(c.Number, now)
		return said, next, k.executed || k.phase == unclaimed || c.Number <= k.attempt // a later one was never given out
	case "claim":
		said, next = k.claim(c.Number, now)
	case "release":
		said, next = k.end(c.Number, now, withdrawn)
	case "fail":
		said, next = k.end(c.Number, now, failed)
	default:
		panic("no specification of " + c.Act)
	}
	return said, next, now.callerOpen
}

// claim follows the table of claims in docs/develop/consensus.md.
func (k key) claim(after int64, now circumstance) (answer, key) {
	taken := func(word string) (answer, key) {
		next := k
		next.phase, next.after, next.attempt, next.holder = held, after, max(after, k.attempt)+1, now.caller
		next.disturbed = word == "recover"
		return answer{word, next.attempt, next.holder}, next
	}
	left := func(word string) (answer, key) { return answer{word, k.attempt, k.holder}, k }

	switch {
	case k.executed:
		return answer{Word: "executed"}, k
	case k.phase == unclaimed:
		return taken("go")
	case after < k.after, k.after < after && after < k.attempt:
		return left("stale")
	case k.phase == held && now.holderOpen:
		return left("held")
	case k.phase == held:
		return taken("recover")
	case k.phase == failed && after == k.after:
		return left("stale")
	case k.phase == withdrawn && k.disturbed:
		return taken("recover")
	default:
		return taken("go")
	}
}

// end is for the session that holds the claim only.
func (k key) end(attempt int64, now circumstance, how phase) (answer, key) {
	if k.phase != held || k.attempt != attempt || !now.own {
		return answer{Word: "false"}, k
	}
	k.phase = how
	return answer{Word: "true"}, k
}

// execute marks a run that had no claim. From a closed session it counts only if no other one has claimed the key.
func (k key) execute(now circumstance) (answer, key) {
	switch {
	case k.executed:
		return answer{Word: "already"}, k
	case now.callerOpen:
		return answer{Word: "new"}, k.done()
	case k.phase != unclaimed && !now.own:
		return answer{Word: "overtaken"}, k
	default:
		return answer{Word: "late"}, k.done()
	}
}

// executeClaimed marks an attempt, whichever session brings it, as long as no later one was given out.
func (k key) executeClaimed(attempt int64, now circumstance) (answer, key) {
	switch {
	case k.executed:
		return answer{Word: "already"}, k
	case k.phase != unclaimed && attempt < k.attempt:
		return answer{Word: "overtaken"}, k
	case !now.callerOpen, k.phase != unclaimed && !now.holderOpen:
		return answer{Word: "late"}, k.done()
	default:
		return answer{Word: "new"}, k.done()
	}
}

// done forgets the claims: they matter no more, and equal states are found equal.
func (k key) done() key { return key{executed: true, phase: unclaimed, closed: k.closed} }
