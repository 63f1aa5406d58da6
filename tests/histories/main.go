// Histories records the operations of clients at three real nodes during faults, and checks them
// with Porcupine. The script `run` creates the network and starts this program.
//
// Three nodes run in network namespaces. The objects are registers, counters, locks, and pairs of
// keys in two slots that a `MULTI` writes. Each object has a client at every node. A scenario
// causes each of its faults at another node:
//
//   - control: flushes that the histories omit. The checker must reject a history of each kind of
//     object.
//   - kill, restart: SIGKILL or SIGTERM, and a start after the others have served alone.
//   - stall: SIGSTOP for 0.6 and 3 seconds.
//   - isolate: no network for 1, 2 and 2 seconds, with default settings.
//   - refuse: no network for 2 seconds and beyond `cluster.ring_grace`, with
//     `cluster.minority = "refuse"`.
//
// All writes to an object must be linearizable, together with the reads of any one client. A
// refused write must have no effect, and one with an unknown outcome at most one. A lock command
// that changes nothing counts as a read. Two kinds of reads are exempt:
//
//   - those at a cut-off node, until the cluster has recovered;
//   - those within 0.1 seconds of the start of a fault, which can show a write that is never
//     acknowledged.
//
// A scenario also fails if a client is not served again, or if the checker times out.
package main

import (
	"errors"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/anishathalye/porcupine"
)

var (
	program = flag.String("program", "", "the chickadee program")
	network = flag.String("network", "", "the prefix of the network namespaces")
	work    = flag.String("work", "", "a folder for the nodes' files")
	reports = flag.String("reports", "", "a folder for logs and rejected histories")
)

// A fault disturbs one node. It returns when the disturbance has ended.
type fault func(victim *node, load *load) error

// A scenario runs on a cluster of its own. Each fault hits the next node, and gets new keys.
type scenario struct {
	name     string
	settings []string
	faults   []fault
	// Whether the victim may serve stale reads until the cluster has recovered.
	cutsOff bool
	// Whether the checker must reject a history of every kind.
	losesData bool
}

var scenarios = []scenario{
	{name: "control", faults: []fault{flush}, losesData: true},
	{name: "kill", faults: []fault{restart(syscall.SIGKILL), restart(syscall.SIGKILL)}},
	{name: "stall", faults: []fault{stall(600 * time.Millisecond), stall(3 * time.Second)}},
	{name: "restart", faults: []fault{restart(syscall.SIGTERM), restart(syscall.SIGTERM)}},
	{
		name:    "isolate",
		faults:  []fault{isolate(time.Second), isolate(2 * time.Second), isolate(2 * time.Second)},
		cutsOff: true,
	},
	{
		name:     "refuse",
		settings: []string{"cluster.minority=refuse", "cluster.ring_grace=5s"},
		faults:   []fault{isolate(2 * time.Second), isolateBeyondRingGrace},
		cutsOff:  true,
	},
}

// flush deletes all keys without a record in the histories. It does so several times, because the
// deletion of a free lock is invisible.
func flush(victim *node, load *load) error {
	connection := connection{socket: victim.clientSocket()}
	defer connection.close()
	for range 3 {
		if _, err := connection.call("FLUSHALL"); err != nil {
			return err
		}
		if err := load.awaitProgress(nil); err != nil {
			return err
		}
	}
	return nil
}

func restart(signal syscall.Signal) fault {
	return func(victim *node, load *load) error {
		return errors.Join(victim.stop(signal), load.awaitProgress(victim), victim.start())
	}
}

func stall(span time.Duration) fault {
	return func(victim *node, _ *load) error {
		err := victim.command.Process.Signal(syscall.SIGSTOP)
		time.Sleep(span)
		return errors.Join(err, victim.command.Process.Signal(syscall.SIGCONT))
	}
}

func isolate(span time.Duration) fault {
	return func(victim *node, _ *load) error {
		err := victim.disconnect()
		time.Sleep(span)
		return errors.Join(err, victim.reconnect())
	}
}

// isolateBeyondRingGrace lasts until the other nodes have served with a ring of their own.
func isolateBeyondRingGrace(victim *node, load *load) error {
	others := slices.DeleteFunc(slices.Clone(load.nodes), func(n *node) bool { return n == victim })
	return errors.Join(
		victim.disconnect(), others.awaitReplicated(), load.awaitProgress(victim), victim.reconnect(),
	)
}

// record returns the histories of new objects through one fault, without the reads that are exempt.
func (s scenario) record(nodes cluster, round int) ([]*object, error) {
	victim := nodes[round%len(nodes)]
	load := startLoad(nodes, fmt.Sprint(s.name, "-", round))
	var began, recovered time.Duration
	steps := []func() error{
		func() error { return load.awaitProgress(nil) },
		func() error { began = now(); return s.faults[round](victim, load) },
		func() error { return load.awaitProgress(nil) },
		nodes.awaitReplicated,
		func() error { recovered = now(); return load.awaitProgress(nil) },
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return nil, errors.Join(err, load.stop())
		}
	}
	if err := load.stop(); err != nil {
		return nil, err
	}
	for _, object := range load.objects {
		object.history = slices.DeleteFunc(object.history, func(op operation) bool {
			// A read can show an unacknowledged write that the fault then destroys.
			const margin = 100 * time.Millisecond
			mayBeDirty := op.overlaps(began-margin, began+margin) && op.end < began+2*margin
			mayBeStale := s.cutsOff && op.node == victim.index && op.overlaps(began, recovered)
			return op.isRead() && (mayBeDirty || mayBeStale)
		})
	}
	return load.objects, nil
}

// check checks the histories of one fault, and draws those that are rejected unexpectedly.
func (s scenario) check(objects []*object) error {
	rejected := map[kind]int{}
	operations := 0
	for _, object := range objects {
		operations += len(object.history)
		if !slices.ContainsFunc(object.history, operation.isAcknowledgedWrite) {
			return fmt.Errorf("%s has no acknowledged write", object.key)
		}
		result, details := linearize(object.history)
		if result == porcupine.Unknown {
			return fmt.Errorf("the check of %s timed out", object.key)
		}
		if result == porcupine.Ok {
			continue
		}
		rejected[object.kind]++
		if !s.losesData {
			page := filepath.Join(*reports, object.key+".html")
			if err := porcupine.VisualizePath(model, details, page); err != nil {
				return err
			}
		}
	}
	log.Printf("%s: %d operations on %d objects, rejected: %v", s.name, operations, len(objects), rejected)
	if s.losesData && len(rejected) < len(kinds) {
		return fmt.Errorf("the loss was found only in %v", slices.Sorted(maps.Keys(rejected)))
	}
	if !s.losesData && len(rejected) > 0 {
		return fmt.Errorf("not linearizable: %v", rejected)
	}
	return nil
}

func (s scenario) run() (failure error) {
	nodes, err := startCluster(s.name, s.settings)
	defer func() { failure = errors.Join(failure, nodes.kill()) }()
	if err != nil {
		return err
	}
	for round := range s.faults {
		objects, err := s.record(nodes, round)
		if err != nil {
			return errors.Join(failure, err)
		}
		failure = errors.Join(failure, s.check(objects))
	}
	return failure
}

func main() {
	flag.Parse()
	log.SetFlags(log.Ltime)
	for _, name := range flag.Args() {
		if !slices.ContainsFunc(scenarios, func(s scenario) bool { return s.name == name }) {
			log.Fatalf("there is no scenario %q", name)
		}
	}
	status := 0
	for _, s := range scenarios {
		if flag.NArg() > 0 && !slices.Contains(flag.Args(), s.name) {
			continue
		}
		if err := s.run(); err != nil {
			log.Printf("%s: FAILED, see %s\n%v", s.name, *reports, err)
			status = 1
		} else {
			log.Printf("%s: passed", s.name)
		}
	}
	os.Exit(status)
}
