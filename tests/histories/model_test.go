package main

import (
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

func TestOnlyAnomaliesAreRejected(t *testing.T) {
	write := operation{verb: swap, argument: "a"}
	unknown := operation{verb: swap, argument: "a", isUnknown: true}
	granted := operation{verb: acquire, argument: "a"}
	for expected, histories := range map[porcupine.CheckResult]map[string][]operation{
		porcupine.Ok: {
			"unknown write that never runs": {unknown, {verb: read}},
			"unknown write that runs late":  {unknown, {verb: read}, {verb: read, reply: "a"}},
			"released lock":                 {granted, {verb: release, argument: "a", reply: "a"}, granted},
		},
		porcupine.Illegal: {
			"lost write":         {write, {verb: swap, argument: "b"}},
			"stale read":         {write, {node: 2, verb: read}},
			"undone deletion":    {write, {verb: remove, reply: "a"}, {verb: read, reply: "a"}},
			"repeated increment": {{verb: increment, isUnknown: true}, {verb: increment, reply: "3"}},
			"lock granted twice": {granted, {node: 1, verb: acquire, argument: "b"}},
			"torn transaction":   {unknown, {verb: read, reply: commonValue([]string{"a", ""})}},
		},
	} {
		for name, history := range histories {
			for index := range history {
				history[index].begin = time.Duration(2 * index)
				history[index].end = history[index].begin + 1
			}
			if result, _ := linearize(history); result != expected {
				t.Errorf("%s: %s", name, result)
			}
		}
	}
}
