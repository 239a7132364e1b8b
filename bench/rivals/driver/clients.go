package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/consentd/consentd/bench/internal/bid"
	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func (w way) connectToConsentd(ctx context.Context, s setup) (*target, error) {
	permission := s.permission
	var options []client.Option
	if w.Way == "unary" {
		options = append(options, client.WithUnaryCalls())
	}
	if w.TokenFile != "" {
		config, err := s.ca.Config()
		if err != nil {
			return nil, err
		}
		options = append(options, client.WithTLS(config), client.WithTokenFile(w.TokenFile))
	}
	c, err := client.Dial(ctx, w.URL, options...)
	if err != nil {
		return nil, err
	}

	check := func(ctx context.Context, ids []string) (int, error) {
		answer, err := c.Check(ctx, client.Question{Subject: ids[0], Permission: permission})
		return oneIf(answer.Allowed), err
	}
	filter := func(ctx context.Context, ids []string) (int, error) {
		allowed, err := c.Filter(ctx, permission, ids)
		return len(allowed), err
	}
	grant := func(ctx context.Context, ids []string) (int, error) {
		return 0, c.Grant(ctx, ids[0], &consentv1.Evidence{
			NoticeVersion: 3,
			Method:        consentv1.Method_METHOD_WEB_FORM,
			Source:        "bench",
			Reference:     "forms/" + ids[0],
		}, permission)
	}

	switch w.Way {
	case "filter":
		return &target{measured: filter}, nil
	case "bid", "consistent-bid":
		return &target{measured: newBidCall(c, s.ids, w.Way == "consistent-bid")}, nil
	case "grant":
		return &target{measured: grant, readBack: withRetries(check, time.Second)}, nil
	default:
		return &target{measured: check}, nil
	}
}

// newBidCall returns a call that checks a bid request, and verifies the allowed vendors. The ids at
// even indexes accept all bidders.
func newBidCall(c *client.Client, all []string, isFullyConsistent bool) call {
	visitors := bid.NewVisitors()
	indexes := map[string]uint64{}
	for _, id := range all {
		indexes[id] = uint64(len(indexes))
	}

	return func(ctx context.Context, ids []string) (int, error) {
		visitor := indexes[ids[0]]
		acceptsAll := visitor%2 == 0
		question := visitors.Question(ids[0], visitor, acceptsAll)
		question.Consistency.Full = isFullyConsistent

		answer, err := c.Check(ctx, question)
		if err == nil && !visitors.IsRight(answer, acceptsAll) {
			return 0, fmt.Errorf("wrong answer for visitor %d: %+v", visitor, answer)
		}
		return oneIf(answer.Allowed), err
	}
}

func (w way) connectToRedis(s setup) (*target, error) {
	options, err := redis.ParseURL(w.URL)
	if err != nil {
		return nil, err
	}
	options.PoolSize = w.Callers
	if options.TLSConfig != nil {
		if options.TLSConfig, err = s.ca.Config(); err != nil {
			return nil, err
		}
	}

	c := redis.NewClient(options)
	if w.Way == "redis" {
		return &target{measured: func(ctx context.Context, ids []string) (int, error) {
			flag, err := c.Get(ctx, ids[0]).Result()
			if errors.Is(err, redis.Nil) {
				return 0, nil // an unknown id is denied
			}
			return oneIf(flag == "1"), err
		}}, nil
	}

	return &target{measured: func(ctx context.Context, ids []string) (allowed int, err error) {
		flags, err := c.MGet(ctx, ids...).Result()
		for _, flag := range flags {
			allowed += oneIf(flag == "1")
		}
		return allowed, err
	}}, nil
}

// connectToEtcd returns a target that stores a consent's proof under its id.
func (w way) connectToEtcd(writeTimeout time.Duration) (*target, error) {
	config := clientv3.Config{Endpoints: strings.Split(w.URL, ","), Logger: zap.NewNop()}
	c, err := clientv3.New(config)
	if err != nil {
		return nil, err
	}

	put := func(ctx context.Context, ids []string) (int, error) {
		_, err := c.Put(ctx, ids[0], "granted,3,web_form,bench,forms/"+ids[0])
		return 0, err
	}
	get := func(ctx context.Context, ids []string) (int, error) {
		response, err := c.Get(ctx, ids[0])
		if err != nil {
			return 0, err
		}
		return len(response.Kvs), nil
	}
	return &target{
		measured: withRetries(put, writeTimeout),
		readBack: withRetries(get, time.Second),
	}, nil
}

// withRetries retries a call for up to a minute, with a timeout for each attempt.
func withRetries(attempt call, timeout time.Duration) call {
	const backoff = 10 * time.Millisecond
	return func(ctx context.Context, ids []string) (int, error) {
		for began := time.Now(); ; time.Sleep(backoff) {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			allowed, err := attempt(ctx, ids)
			cancel()
			if err == nil || time.Since(began) > time.Minute {
				return allowed, err
			}
		}
	}
}

func oneIf(isAllowed bool) int {
	if isAllowed {
		return 1
	}
	return 0
}
