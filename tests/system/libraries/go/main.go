// The Go applications. The argument names the library; application.rs describes the requests.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"time"
)

const items = 30

var (
	mode  = os.Getenv("MODE")
	nodes = strings.Split(os.Getenv("NODES"), ",")
	queue = os.Getenv("QUEUE")
)

type shop interface {
	update(ctx context.Context, key, price string) error
	read(ctx context.Context, key string) (string, error)
	push(ctx context.Context, job string) error
	// take waits for a job, and returns the reply to BLPOP.
	take(ctx context.Context) ([]string, error)
}

func main() {
	s := map[string]func() shop{"go-redis": newGoRedisShop, "rueidis": newRueidisShop}[os.Args[1]]()
	taken := make(chan string, 10000)
	go work(s, taken)
	for {
		var verb, number string
		if _, err := fmt.Scanln(&verb, &number); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		if numbers, err := answer(s, verb, number, taken); err != nil {
			fmt.Printf("%q\n", err)
		} else {
			fmt.Println("ok", numbers)
		}
	}
}

func work(s shop, taken chan<- string) {
	for range time.Tick(50 * time.Millisecond) {
		if reply, err := s.take(context.Background()); err != nil {
			log.Println(mode, "worker:", err)
		} else {
			taken <- reply[1]
		}
	}
}

func answer(s shop, verb, number string, taken <-chan string) (numbers []string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	key := func(item int) string { return mode + ":price:" + strconv.Itoa(item) }
	switch verb {
	case "update":
		for item := 0; item < items && err == nil; item++ {
			err = s.update(ctx, key(item), number)
		}
	case "read":
		numbers = make([]string, items)
		for item := 0; item < items && err == nil; item++ {
			numbers[item], err = s.read(ctx, key(item))
		}
	case "push":
		err = s.push(ctx, number)
	case "taken":
		for len(taken) > 0 {
			numbers = append(numbers, <-taken)
		}
	default:
		err = fmt.Errorf("unknown request %s", verb)
	}
	return numbers, err
}
