package root

import (
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// startPartialServer returns the address of a proxy to addr whose responses never claim that all
// checks were compared.
func startPartialServer(t *testing.T, addr string) string {
	t.Helper()
	upstream := clitest.Dial(t, addr)
	return clitest.StartFake(t, func(s *grpc.Server) {
		for _, file := range []protoreflect.FileDescriptor{
			consentv1.File_consent_v1_permission_service_proto,
			consentv1.File_consent_v1_policy_service_proto,
			consentv1.File_consent_v1_record_service_proto,
		} {
			service := file.Services().Get(0)
			proxy := &grpc.ServiceDesc{ServiceName: string(service.FullName())}
			for i := range service.Methods().Len() {
				proxy.Streams = append(proxy.Streams, forward(upstream, service.Methods().Get(i)))
			}
			s.RegisterService(proxy, nil)
		}
	})
}

// forward returns a method that passes its calls to upstream, and edits their responses.
func forward(upstream *grpc.ClientConn, method protoreflect.MethodDescriptor) grpc.StreamDesc {
	desc := grpc.StreamDesc{
		StreamName: string(method.Name()), ClientStreams: true, ServerStreams: true,
	}
	path := "/" + string(method.Parent().FullName()) + "/" + desc.StreamName

	desc.Handler = func(_ any, caller grpc.ServerStream) error {
		server, err := upstream.NewStream(caller.Context(), &desc, path)
		if err != nil {
			return err
		}

		go func() {
			defer server.CloseSend()
			for {
				request := dynamicpb.NewMessage(method.Input())
				if caller.RecvMsg(request) != nil || server.SendMsg(request) != nil {
					return
				}
			}
		}()

		for {
			response := dynamicpb.NewMessage(method.Output())
			err := server.RecvMsg(response)
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err != nil {
				return err
			}

			clearAllCompared(response)
			if err := caller.SendMsg(response); err != nil {
				return err
			}
		}
	}
	return desc
}

func clearAllCompared(m protoreflect.Message) {
	for field, value := range m.Range {
		switch field.Name() {
		case "all_checks_compared", "all_parameters_compared":
			m.Clear(field)
		case "comparison":
			clearAllCompared(value.Message())
		}
	}
}

// TestPartialPreviewsFail checks that no command presents a partial comparison as its preview, and
// that opt-outs are still recorded.
func TestPartialPreviewsFail(t *testing.T) {
	t.Parallel()
	addr := startRanking(t)
	partial := startPartialServer(t, addr)

	clitest.Must(t, partial, "record", "object", "anna", "ranking/web")
	optOut := `{"subject": "ben", "kind": "SUPPRESSED"}` + "\n"
	imported := clitest.Decode[struct{ Number json.Number }](t,
		clitest.Must(t, partial, "import", clitest.WriteFile(t, "opt-outs.ndjson", optOut),
			"--format", "ndjson", "-o", "json"))

	files := strings.NewReplacer(
		"EVENTS", clitest.WriteFile(t, "events.ndjson", optOut),
		"HISTORY", clitest.WriteFile(t, "history.ndjson", clitest.Must(t, addr,
			"subject", "history", "--ids", clitest.WriteFile(t, "ids.txt", "anna\n"))),
		"TABLE", clitest.WriteFile(t, "table.csv", "id,ok,at\nanna,true,2026-01-02T03:04:05Z\n"),
		"POLICY", clitest.WriteFile(t, "policy.yaml", rankingPolicy+"# edited\n"),
		"NUMBER", imported.Number.String(),
	)
	for _, command := range []string{
		"record object anna ranking/web",
		"record retract --events HISTORY --reason mistake --author ops",
		"import EVENTS --format ndjson",
		"import --undo NUMBER",
		"import-table TABLE --id id --answer ok=ranking/web --chosen-at at " +
			"--method app --source settings --proof exports/1",
		"policy apply POLICY",
	} {
		args := strings.Fields(files.Replace(command) + " --dry-run")
		clitest.Must(t, addr, args...)

		got := clitest.Ask(t, partial, args...)
		want := apierrors.ErrOldServer.Error()
		if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, want) {
			t.Errorf("%s --dry-run = %+v, want exit code 1 and %q", command, got, want)
		}
	}
}
