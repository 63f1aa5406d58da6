package main

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"
)

// goRedisShop writes each price in a transaction.
type goRedisShop struct{ client redis.UniversalClient }

func newGoRedisShop() shop {
	switch mode {
	case "sentinel":
		client := redis.NewFailoverClient(&redis.FailoverOptions{
			MasterName:    "mymaster",
			SentinelAddrs: nodes,
		})
		return goRedisShop{client}
	case "cluster":
		client := redis.NewClusterClient(&redis.ClusterOptions{
			Addrs:                      nodes,
			ClusterStateReloadInterval: 5 * time.Second,
		})
		return goRedisShop{client}
	default:
		return goRedisShop{redis.NewClient(&redis.Options{Addr: nodes[0]})}
	}
}

func (s goRedisShop) update(ctx context.Context, key, price string) error {
	transaction := s.client.TxPipeline()
	transaction.Set(ctx, key, price, 0)
	transaction.Expire(ctx, key, time.Hour)
	_, err := transaction.Exec(ctx)
	return err
}

func (s goRedisShop) read(ctx context.Context, key string) (string, error) {
	return s.client.Get(ctx, key).Result()
}

func (s goRedisShop) push(ctx context.Context, job string) error {
	return s.client.RPush(ctx, queue, job).Err()
}

func (s goRedisShop) take(ctx context.Context) ([]string, error) {
	return s.client.BLPop(ctx, 0, queue).Result()
}
