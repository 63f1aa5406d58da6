// A RESP client that never retries, and tells the outcomes of a write apart.

package main

import (
	"bufio"
	"errors"
	"fmt"
	"log"
	"net"
	"strconv"
	"strings"
	"time"
)

var (
	errNotExecuted = errors.New("not executed")
	errUnknown     = errors.New("outcome unknown")
)

type connection struct {
	socket string
	stream net.Conn
	reader *bufio.Reader
}

func (c *connection) close() {
	if c.stream == nil {
		return
	}
	if err := c.stream.Close(); err != nil {
		log.Print(err)
	}
	c.stream = nil
}

// call returns the values in the reply to a command. A null is an empty string. An error closes
// the connection, which discards an open MULTI.
func (c *connection) call(words ...string) (values []string, err error) {
	if c.stream == nil {
		if c.stream, err = net.Dial("unix", c.socket); err != nil {
			return nil, errors.Join(errNotExecuted, err)
		}
		c.reader = bufio.NewReader(c.stream)
	}
	defer func() {
		if err != nil {
			c.close()
		}
	}()
	request := fmt.Appendf(nil, "*%d\r\n", len(words))
	for _, word := range words {
		request = fmt.Appendf(request, "$%d\r\n%s\r\n", len(word), word)
	}
	if err := c.stream.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		return nil, err
	}
	if _, err := c.stream.Write(request); err != nil {
		return nil, errors.Join(errUnknown, err)
	}
	return c.receive()
}

func (c *connection) line() (string, error) {
	line, err := c.reader.ReadString('\n')
	if err != nil {
		return "", errors.Join(errUnknown, err)
	}
	return strings.TrimSuffix(line, "\r\n"), nil
}

// receive reads one reply. No value in these histories has a line break.
func (c *connection) receive() (values []string, err error) {
	line, err := c.line()
	if err != nil {
		return nil, err
	}
	switch code, _, _ := strings.Cut(line, " "); {
	case line == "$-1":
		return []string{""}, nil
	case line[0] == '+', line[0] == ':':
		return []string{line[1:]}, nil
	case line[0] == '$':
		value, err := c.line()
		return []string{value}, err
	case line[0] == '*' && line != "*-1":
		count, err := strconv.Atoi(line[1:])
		for ; count > 0 && err == nil; count-- {
			var element []string
			element, err = c.receive()
			values = append(values, element...)
		}
		return values, err
	case code == "-TRYAGAIN", code == "-LOADING", code == "-NOREPLICAS", code == "-CLUSTERDOWN",
		code == "-EXECABORT":
		return nil, fmt.Errorf("%w: %s", errNotExecuted, line)
	case strings.HasPrefix(line, "-ERR outcome unknown"):
		return nil, errUnknown
	}
	return nil, fmt.Errorf("unexpected reply %q", line)
}
