package bench

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// importServer applies every imported row.
type importServer struct {
	consentv1.UnimplementedRecordServiceServer
}

func (importServer) ImportEvents(stream consentv1.RecordService_ImportEventsServer) error {
	for {
		request, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		reply := &consentv1.ImportEventsResponse{}
		for _, row := range request.GetRows().GetRows() {
			reply.Results = append(reply.Results, &consentv1.ImportRowResult{
				Row: row.GetRow(), Effects: []consentv1.Effect{consentv1.Effect_EFFECT_APPLIED},
			})
		}
		if len(reply.GetResults()) == 0 {
			continue
		}
		if err := stream.Send(reply); err != nil {
			return err
		}
	}
}

// Imports neither fail nor hold on to streams when there are more callers than the connection's
// stream limit.
func TestMoreImportersThanStreams(t *testing.T) {
	path := testnet.SocketPath(t)
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", path)
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.MaxConcurrentStreams(2))
	consentv1.RegisterRecordServiceServer(server, importServer{})
	go server.Serve(listener) // stopped by the cleanup below
	t.Cleanup(server.Stop)
	conn, err := grpc.NewClient(
		"unix://"+path, grpc.WithTransportCredentials(insecure.NewCredentials()),
	)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	l := &load{o: &Options{}, conns: []*grpc.ClientConn{conn}}
	var all sync.WaitGroup
	for range 6 {
		request := newImportCaller(l, l.conn())
		all.Go(func() {
			for i := range uint64(2) {
				ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
				if got := request(ctx, i); got.err != nil || got.units != 1000 || got.wrong != 0 {
					t.Errorf("import request %d = %+v, want 1000 rows and no errors", i, got)
				}
				cancel()
			}
		})
	}
	all.Wait()
}
