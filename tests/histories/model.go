// The sequential specification. An object is one string, which is empty while its key is missing.

package main

import (
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/anishathalye/porcupine"
)

type verb string

// An increment replies with the new value, and every other verb with the previous one.
const (
	read      verb = "read"
	swap      verb = "swap"
	remove    verb = "remove"
	increment verb = "increment"
	acquire   verb = "acquire"
	release   verb = "release"
)

type operation struct {
	node     int
	verb     verb
	argument string
	reply    string
	// Whether the outcome is unknown. Such an operation may take effect at any later time, or never.
	isUnknown  bool
	begin, end time.Duration
}

// isRead reports whether the operation is known to have changed nothing, like a refused lock.
func (op operation) isRead() bool {
	if op.isUnknown || op.verb == increment {
		return op.verb == read
	}
	next, _ := op.apply(op.reply)
	return next == op.reply && op.verb != swap && op.verb != remove
}

func (op operation) isAcknowledgedWrite() bool {
	return !op.isUnknown && !op.isRead()
}

func (op operation) overlaps(from, to time.Duration) bool {
	return op.begin <= to && from <= op.end
}

func (op operation) apply(value string) (next, reply string) {
	switch {
	case op.verb == increment:
		count, err := strconv.Atoi("0" + value)
		if err != nil {
			panic(err)
		}
		next = strconv.Itoa(count + 1)
		return next, next
	case op.verb == swap, op.verb == acquire && value == "":
		return op.argument, value
	case op.verb == remove, op.verb == release && value == op.argument:
		return "", value
	}
	return value, value
}

var model = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		op := input.(operation)
		next, reply := op.apply(state.(string))
		return op.isUnknown || reply == op.reply, next
	},
	DescribeOperation: func(input, _ any) string {
		op := input.(operation)
		reply := strconv.Quote(op.reply)
		if op.isUnknown {
			reply = "unknown"
		}
		return fmt.Sprintf("n%d %s(%s): %s", op.node+1, op.verb, op.argument, reply)
	},
}

// linearize checks all writes of an object together with the reads of each node in turn, because
// two connections may disagree about a write that is not acknowledged yet.
func linearize(history []operation) (result porcupine.CheckResult, details porcupine.LinearizationInfo) {
	for reader := range nodeCount {
		var visible []porcupine.Operation
		for _, op := range history {
			if op.isRead() && (op.node != reader || op.isUnknown) {
				continue
			}
			if op.isUnknown {
				op.end = math.MaxInt64 / 2
			}
			visible = append(visible, porcupine.Operation{
				ClientId: op.node, Input: op, Call: int64(op.begin), Return: int64(op.end),
			})
		}
		result, details = porcupine.CheckOperationsVerbose(model, visible, waitTimeout)
		if result != porcupine.Ok {
			break
		}
	}
	return result, details
}
