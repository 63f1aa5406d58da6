// The nodes, on the hosts that tests/network creates. Clients use Unix sockets, so they still reach
// a node that is cut off.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

const (
	nodeCount   = 3
	waitTimeout = time.Minute
)

// waitFor polls until the condition returns no error.
func waitFor(condition func() error) error {
	for deadline := now() + waitTimeout; ; time.Sleep(200 * time.Millisecond) {
		if err := condition(); err == nil || now() > deadline {
			return err
		}
	}
}

func execute(name string, arguments ...string) error {
	output, err := exec.Command(name, arguments...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s %v: %w: %s", name, arguments, err, output)
	}
	return err
}

type node struct {
	index    int
	name     string
	folder   string
	settings []string
	// The running process, or nil.
	command *exec.Cmd
}

func (n *node) clientSocket() string { return n.folder + ".client" }
func (n *node) adminSocket() string  { return n.folder + ".admin" }

func (n *node) start() error {
	host := n.index + 1
	command := exec.Command("ip", "netns", "exec", fmt.Sprint(*network, "-", host), *program, "serve")
	for _, setting := range append([]string{
		"node.name=" + n.name,
		"node.data_dir=" + n.folder,
		"client.unix_socket=" + n.clientSocket(),
		"admin.socket=" + n.adminSocket(),
		"cluster.join=10.99.0.1,10.99.0.2,10.99.0.3",
		fmt.Sprintf("gossip.listen=10.99.0.%d:7400", host),
		fmt.Sprintf("peer.listen=10.99.0.%d:7401", host),
	}, n.settings...) {
		command.Args = append(command.Args, "--set", setting)
	}
	path := filepath.Join(*reports, filepath.Base(n.folder)+".log")
	output, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	command.Stderr = output
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err = command.Start(); err == nil {
		n.command = command
	}
	return errors.Join(err, output.Close())
}

// stop ends the process. It fails if the process ends in another way than the signal asks for.
func (n *node) stop(signal syscall.Signal) error {
	command := n.command
	n.command = nil
	if err := command.Process.Signal(signal); err != nil {
		return err
	}
	err := command.Wait()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && signal == syscall.SIGKILL &&
		exit.Sys().(syscall.WaitStatus).Signal() == signal {
		return nil
	}
	return err
}

// get decodes the JSON of an admin route.
func (n *node) get(route string, answer any) error {
	dial := func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", n.adminSocket())
	}
	transport := &http.Transport{DialContext: dial, DisableKeepAlives: true}
	response, err := (&http.Client{Transport: transport, Timeout: waitTimeout}).Get("http://localhost" + route)
	if err != nil {
		return err
	}
	return errors.Join(json.NewDecoder(response.Body).Decode(answer), response.Body.Close())
}

func (n *node) disconnect() error { return n.setSwitchPort("nomaster") }
func (n *node) reconnect() error  { return n.setSwitchPort("master", "br0") }

func (n *node) setSwitchPort(state ...string) error {
	port := []string{"-n", *network + "-switch", "link", "set", fmt.Sprint("p", n.index+1)}
	return execute("ip", append(port, state...)...)
}

type cluster []*node

// startCluster returns the nodes that it has started, also with an error.
func startCluster(name string, settings []string) (nodes cluster, err error) {
	secret := filepath.Join(*work, name+".secret")
	if err := execute(*program, "keygen", "--out", secret); err != nil {
		return nil, err
	}
	settings = append([]string{"security.secret_file=" + secret}, settings...)
	for index := range nodeCount {
		n := &node{index: index, name: fmt.Sprint("n", index+1), settings: settings}
		n.folder = filepath.Join(*work, name+"-"+n.name)
		if err := n.start(); err != nil {
			return nodes, err
		}
		nodes = append(nodes, n)
	}
	return nodes, nodes.awaitReplicated()
}

// awaitReplicated waits until only these nodes are on their ring, and each slot has all its copies.
func (nodes cluster) awaitReplicated() error {
	return waitFor(func() error {
		for _, n := range nodes {
			var ring struct{ Nodes []struct{ Name string } }
			var state struct {
				Replicated bool
				Missing    []string
			}
			if err := errors.Join(n.get("/v1/ring", &ring), n.get("/v1/converged", &state)); err != nil {
				return err
			}
			if len(ring.Nodes) != len(nodes) || !state.Replicated {
				return fmt.Errorf("%s has the ring %v, and waits for %q", n.name, ring.Nodes, state.Missing)
			}
		}
		return nil
	})
}

func (nodes cluster) kill() (failure error) {
	for _, n := range nodes {
		if n.command != nil {
			failure = errors.Join(failure, n.stop(syscall.SIGKILL))
		}
	}
	return failure
}
