// The clients. Each object has one at every node, so a slot that waits delays no other object.

package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

type kind string

// The kinds of objects, with their verbs. A pair is two keys in different slots that have one value.
var kinds = map[kind][]verb{
	"register": {read, read, swap, swap, remove},
	"counter":  {read, increment},
	"lock":     {acquire, release},
	"pair":     {read, swap},
}

const (
	objectsPerKind = 8
	// The replies that each client gets in each phase of a run.
	repliesPerPhase = 6
	pauseMax        = 200 * time.Millisecond
	// Each unknown outcome can double the checker's work, so a client backs off after one.
	pauseAfterUnknown = 500 * time.Millisecond

	releaseScript = `local holder = redis.call('GET', KEYS[1])
		if holder == ARGV[1] then redis.call('DEL', KEYS[1]) end
		return holder`
)

var origin = time.Now()

func now() time.Duration { return time.Since(origin) }

type object struct {
	kind    kind
	key     string
	mutex   sync.Mutex
	history []operation
}

// commands returns the commands of an operation. Only the last one can change data.
func (o *object) commands(op operation) [][]string {
	if o.kind == "pair" {
		// Names that differ only in their last bit are never in the same slot.
		left, right := o.key+":0", o.key+":1"
		if op.verb == read {
			return [][]string{{"MGET", left, right}}
		}
		return [][]string{
			{"MULTI"}, {"SET", left, op.argument, "GET"}, {"SET", right, op.argument, "GET"}, {"EXEC"},
		}
	}
	return [][]string{map[verb][]string{
		read:      {"GET", o.key},
		swap:      {"SET", o.key, op.argument, "GET"},
		remove:    {"GETDEL", o.key},
		increment: {"INCR", o.key},
		acquire:   {"SET", o.key, op.argument, "NX", "GET"},
		release:   {"EVAL", releaseScript, "1", o.key, op.argument},
	}[op.verb]}
}

// commonValue returns the value of all keys. If they differ, it returns one that nobody writes.
func commonValue(values []string) string {
	return strings.Join(slices.Compact(values), " / ")
}

type client struct {
	node       *node
	object     *object
	connection connection
	replies    atomic.Int64
	failure    error
}

// perform runs an operation, and records it unless it was not executed.
func (c *client) perform(verb verb) (err error) {
	op := operation{node: c.node.index, verb: verb, begin: now()}
	switch verb {
	case swap:
		op.argument = fmt.Sprint(c.node.name, "@", op.begin.Microseconds())
	case acquire, release:
		op.argument = c.node.name
	}
	var values []string
	commands := c.object.commands(op)
	for len(commands) > 0 && err == nil {
		values, err = c.connection.call(commands[0]...)
		commands = commands[1:]
	}
	if len(commands) > 0 || errors.Is(err, errNotExecuted) {
		return err
	}
	op.end = now()
	op.reply = commonValue(values)
	op.isUnknown = err != nil
	c.object.mutex.Lock()
	defer c.object.mutex.Unlock()
	c.object.history = append(c.object.history, op)
	return err
}

func (c *client) run(isStopped *atomic.Bool) error {
	verbs := kinds[c.object.kind]
	for !isStopped.Load() {
		switch err := c.perform(verbs[rand.N(len(verbs))]); {
		case err == nil:
			c.replies.Add(1)
		case errors.Is(err, errUnknown):
			time.Sleep(pauseAfterUnknown)
		case !errors.Is(err, errNotExecuted):
			return fmt.Errorf("%s at %s: %w", c.object.key, c.node.name, err)
		}
		time.Sleep(rand.N(pauseMax))
	}
	return nil
}

type load struct {
	nodes     cluster
	objects   []*object
	clients   []*client
	running   sync.WaitGroup
	isStopped atomic.Bool
}

func startLoad(nodes cluster, prefix string) *load {
	l := &load{nodes: nodes}
	for kind := range kinds {
		for number := range objectsPerKind {
			object := &object{kind: kind, key: fmt.Sprintf("%s-%s-%d", prefix, kind, number)}
			l.objects = append(l.objects, object)
			for _, node := range nodes {
				c := &client{node: node, object: object, connection: connection{socket: node.clientSocket()}}
				l.clients = append(l.clients, c)
				l.running.Go(func() {
					defer c.connection.close()
					c.failure = c.run(&l.isStopped)
				})
			}
		}
	}
	return l
}

// awaitProgress waits for further replies to every client, except those at the absent node.
func (l *load) awaitProgress(absent *node) error {
	goals := map[*client]int64{}
	for _, c := range l.clients {
		if c.node != absent {
			goals[c] = c.replies.Load() + repliesPerPhase
		}
	}
	return waitFor(func() error {
		for c, goal := range goals {
			if c.replies.Load() < goal {
				return fmt.Errorf("%s does not serve %s", c.node.name, c.object.key)
			}
		}
		return nil
	})
}

// stop ends the clients, and returns the replies that they did not expect.
func (l *load) stop() (failure error) {
	l.isStopped.Store(true)
	l.running.Wait()
	for _, c := range l.clients {
		failure = errors.Join(failure, c.failure)
	}
	return failure
}
