package main

import (
	"context"
	"log"
	"time"

	"github.com/redis/rueidis"
)

// rueidisShop keeps prices in the client-side cache of one client. A second client changes them.
type rueidisShop struct{ reader, writer rueidis.Client }

func newRueidisShop() shop {
	return rueidisShop{connectRueidis(), connectRueidis()}
}

func connectRueidis() rueidis.Client {
	options := rueidis.ClientOption{InitAddress: nodes}
	if mode == "sentinel" {
		options = rueidis.ClientOption{
			InitAddress: nodes,
			Sentinel:    rueidis.SentinelOption{MasterSet: "mymaster"},
		}
	}
	client, err := rueidis.NewClient(options)
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func (s rueidisShop) update(ctx context.Context, key, price string) error {
	return s.writer.Do(ctx, s.writer.B().Set().Key(key).Value(price).Build()).Error()
}

func (s rueidisShop) read(ctx context.Context, key string) (string, error) {
	return s.reader.DoCache(ctx, s.reader.B().Get().Key(key).Cache(), time.Hour).ToString()
}

func (s rueidisShop) push(ctx context.Context, job string) error {
	return s.writer.Do(ctx, s.writer.B().Rpush().Key(queue).Element(job).Build()).Error()
}

func (s rueidisShop) take(ctx context.Context) ([]string, error) {
	return s.reader.Do(ctx, s.reader.B().Blpop().Key(queue).Timeout(0).Build()).AsStrSlice()
}
