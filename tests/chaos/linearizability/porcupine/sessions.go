package main

import (
	"slices"
	"strings"
)

// unnamed stands for each session that no call of the history names: nobody can tell whether it is open, nor whether two of them are one.
const unnamed int64 = -1

// sessions are those that a history names, in order. In a key's state a letter stands for each: o for open, c for closed.
type sessions []int64

// start is a key that nobody has asked for. Session 0 is that of a caller without one.
func (s sessions) start() key {
	return s.close(key{phase: unclaimed, closed: strings.Repeat("o", len(s))}, 0)
}

func (s sessions) close(k key, session int64) key {
	place, _ := slices.BinarySearch(s, session)
	k.closed = k.closed[:place] + "c" + k.closed[place+1:]
	return k
}

// step lists each state in which the key may be after this call and its answer: none if the answer is wrong.
func (s sessions) step(k key, c call, heard answer) []key {
	var next []key
	if heard == unanswered {
		next = append(next, k) // it came to nothing
	}
	if c.Act == "close" {
		return append(next, s.close(k, c.Lowest))
	}
	for _, now := range s.circumstances(k, c) {
		if said, after, ok := k.apply(c, now); ok && (heard == said || heard == unanswered) {
			next = append(next, after)
		}
	}
	return next
}

// circumstances are all that the record of the call allows.
func (s sessions) circumstances(k key, c call) []circumstance {
	var all []circumstance
	for _, caller := range s.callers(c) {
		for _, callerOpen := range s.mayBeOpen(k, caller) {
			for _, holderOpen := range s.mayBeOpen(k, k.holder) {
				if caller != k.holder || caller == unnamed {
					all = append(all, circumstance{caller, callerOpen, holderOpen, false})
				}
				if caller == k.holder && callerOpen == holderOpen {
					all = append(all, circumstance{caller, callerOpen, holderOpen, true})
				}
			}
		}
	}
	return all
}

func (s sessions) callers(c call) []int64 {
	var found []int64
	for _, session := range s {
		if c.Lowest <= session && session <= c.Highest {
			found = append(found, session)
		}
	}
	if c.Highest-c.Lowest >= int64(len(found)) {
		found = append(found, unnamed)
	}
	return found
}

func (s sessions) mayBeOpen(k key, session int64) []bool {
	if session == unnamed {
		return []bool{true, false}
	}
	place, _ := slices.BinarySearch(s, session)
	return []bool{k.closed[place] == 'o'}
}
