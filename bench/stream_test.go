package bench_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
)

// BenchmarkSharedStream measures checks from 64 callers that share the SDK's stream to a sidecar.
// The baselines are the same checks as unary calls, a stream to an empty handler, and 64 callers
// that get record-sized values from Redis, each over its own connection and without pipelining.
// Unix sockets and TCP are compared separately.
func BenchmarkSharedStream(b *testing.B) {
	const callers = 64
	for _, network := range []string{"unix", "tcp"} {
		b.Run(network, func(b *testing.B) {
			target := startSidecarProcess(b)[network]
			shared := dialSDK(b, target).checks(b, "stream/s", callers)
			b.Run("unary", func(b *testing.B) {
				pairs(
					b, shared,
					dialSDK(b, target, client.WithUnaryCalls()).checks(b, "unary/s", callers),
				)
			})
			if network == "unix" {
				b.Run("empty", func(b *testing.B) {
					pairs(
						b, shared,
						dialSDK(b, startEmptyProcess(b), client.WithoutWaiting()).checks(
							b, "empty/s", callers,
						),
					)
				})
			}
			b.Run("redis", func(b *testing.B) {
				pairs(b, shared, startRedis(b, network).gets(b, callers))
			})
		})
	}
}

// sdk wraps a Go SDK client and the subject IDs to check.
type sdk struct {
	*client.Client
	ids []string
}

func dialSDK(b *testing.B, target string, options ...client.Option) sdk {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), waitTimeout)
	defer cancel()
	c, err := client.Dial(ctx, target, options...)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(c.Close)
	return sdk{c, subjectIDs()}
}

// checks returns a benchmark side in which each caller sends checks sequentially.
func (s sdk) checks(b *testing.B, unit string, callers int) side {
	ctx := context.Background()
	return side{unit, func() float64 {
		return rate(b, callers, func(_, number int) error {
			answer, err := s.Check(
				ctx, client.Question{Subject: s.ids[number%len(s.ids)], Permission: permission},
			)
			if err == nil && answer.Reason == 0 {
				err = errors.New("the answer has no reason")
			}
			return err
		})
	}}
}

// redis is a redis-server without persistence that holds a value for each subject.
type redis struct {
	network, address string
	ids              []string
}

// startRedis starts redis-server from PATH, or skips the benchmark if it isn't installed (Debian:
// apt-get install redis-server).
func startRedis(b *testing.B, network string) redis {
	b.Helper()
	binary, err := exec.LookPath("redis-server")
	if err != nil {
		b.Skip("redis-server isn't installed")
	}
	dir := shortDir(b)
	r := redis{network: network, address: filepath.Join(dir, "s"), ids: subjectIDs()}
	where := []string{"--port", "0", "--unixsocket", r.address}
	if network == "tcp" {
		r.address = testnet.FreeAddress(b)
		host, port, err := net.SplitHostPort(r.address)
		if err != nil {
			b.Fatal(err)
		}
		where = []string{"--bind", host, "--port", port}
	}
	cmd := testexec.Command(binary,
		append(where, "--save", "", "--appendonly", "no", "--dir", dir)...)
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // always returns an error for a killed process
	})
	testwait.For(b, "redis-server to listen", func() bool {
		conn, err := (&net.Dialer{}).DialContext(b.Context(), r.network, r.address)
		if err == nil {
			_ = conn.Close()
		}
		return err == nil
	})
	c := r.dial(b)
	for _, id := range r.ids {
		if err := c.set(id, redisValue); err != nil {
			b.Fatal(err)
		}
	}
	return r
}

// redisValue is a dummy value the size of a short record.
var redisValue = bytes.Repeat([]byte{7}, 48)

// redisConn sends one request at a time, like a Redis client without pipelining. It does only
// socket I/O, so it is a lower bound on the cost of a real client.
type redisConn struct {
	conn     net.Conn
	replies  *bufio.Reader
	question []byte
	value    []byte
}

func (r redis) dial(b *testing.B) *redisConn {
	b.Helper()
	conn, err := (&net.Dialer{}).DialContext(context.Background(), r.network, r.address)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = conn.Close() })
	return &redisConn{
		conn: conn, replies: bufio.NewReader(conn), value: make([]byte, len(redisValue)+2),
	}
}

// gets returns a benchmark side in which each caller sends GETs sequentially on its own connection.
func (r redis) gets(b *testing.B, callers int) side {
	b.Helper()
	var conns []*redisConn
	for range callers {
		conns = append(conns, r.dial(b))
	}
	return side{"redis/s", func() float64 {
		return rate(b, callers, func(caller, number int) error {
			return conns[caller].get(r.ids[number%len(r.ids)])
		})
	}}
}

func (c *redisConn) get(key string) error {
	c.question = appendBulk(append(c.question[:0], "*2\r\n$3\r\nGET\r\n"...), []byte(key))
	line, err := c.ask()
	if err != nil {
		return err
	}
	if size, err := strconv.Atoi(string(bytes.TrimPrefix(line, []byte("$")))); err != nil ||
		size != len(redisValue) {
		return fmt.Errorf("GET %s = %q, want %d bytes", key, line, len(redisValue))
	}
	_, err = io.ReadFull(c.replies, c.value)
	return err
}

func (c *redisConn) set(key string, value []byte) error {
	c.question = appendBulk(
		appendBulk(append(c.question[:0], "*3\r\n$3\r\nSET\r\n"...), []byte(key)), value,
	)
	line, err := c.ask()
	if err == nil && string(line) != "+OK" {
		err = fmt.Errorf("SET %s = %q, want +OK", key, line)
	}
	return err
}

// ask sends the request and returns the first line of the reply.
func (c *redisConn) ask() ([]byte, error) {
	if _, err := c.conn.Write(c.question); err != nil {
		return nil, err
	}
	line, err := c.replies.ReadSlice('\n')
	return bytes.TrimSuffix(line, []byte("\r\n")), err
}

func appendBulk(to, text []byte) []byte {
	to = strconv.AppendInt(append(to, '$'), int64(len(text)), 10)
	return append(append(append(to, "\r\n"...), text...), "\r\n"...)
}
