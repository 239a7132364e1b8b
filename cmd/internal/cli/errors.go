package cli

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The exit codes. Scripts rely on them.
const (
	ExitDone   = 0 // success; for check: every answer is ALLOW
	ExitFailed = 1 // failure; for check: an answer is missing
	ExitUsage  = 2 // invalid arguments; nothing was done
	ExitDenied = 3 // check: at least one DENY; import-table, policy test: an unexpected answer

	// ExitUncovered means that the write succeeded, but a blocking event (with --strict, any event)
	// uses a name that the policy doesn't define, or has a placeholder id.
	ExitUncovered = 4

	ExitThreshold   = 99  // bench: a threshold isn't met, or a metric regressed
	ExitInterrupted = 130 // bench: interrupted, with a partial report
)

// ExitError ends the command with an exit code. If Err is nil, no message is printed.
type ExitError struct {
	Code int
	Err  error
}

// Error implements error.
func (e *ExitError) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("exit code %d", e.Code)
	}
	return e.Err.Error()
}

// Unwrap returns the cause.
func (e *ExitError) Unwrap() error { return e.Err }

// UsageErrorf returns an error for invalid arguments.
func UsageErrorf(text string, args ...any) error {
	return &ExitError{Code: ExitUsage, Err: fmt.Errorf(text, args...)}
}

// SilentExit returns an error that makes the command exit with code without printing a message.
func SilentExit(code int) error { return &ExitError{Code: code} }

// Report prints an error and returns the exit code.
func (c *Context) Report(cmd *cobra.Command, err error) int {
	if err == nil {
		return ExitDone
	}
	code := ExitFailed
	if !c.argsValid {
		code = ExitUsage
	}
	if exit, found := errors.AsType[*ExitError](err); found {
		if code = exit.Code; exit.Err == nil {
			return code
		}
	}
	text, invalid := c.ErrorText(err)
	if invalid {
		code = ExitUsage
	}
	c.Messagef("%s: %s", cmd.Root().Name(), text)
	if code == ExitUsage {
		fmt.Fprintf(c.Stderr, "See '%s --help'.\n", cmd.CommandPath())
	}
	return code
}

// ErrorText returns an error's message with a remedy, and reports whether the request was invalid.
func (c *Context) ErrorText(err error) (text string, invalid bool) {
	var answer interface{ GRPCStatus() *status.Status }
	s := status.FromContextError(err) // fallback for non-gRPC errors
	isAnswer := errors.As(err, &answer)
	if isAnswer {
		s = answer.GRPCStatus()
	}
	reason, details := StatusDetails(s)
	switch {
	case s.Code() == codes.DeadlineExceeded:
		return fmt.Sprintf("request to %s timed out after %s: run 'consentd cluster status' to "+
			"check for a loss of quorum, or increase --timeout", c.Addr, c.Timeout), false
	case s.Code() == codes.Canceled:
		return "interrupted", false
	case !isAnswer:
		return err.Error(), false
	case reason == "" && s.Code() == codes.Unavailable:
		return c.unreachableText(s.Message()), false
	case s.Code() == codes.Internal && strings.Contains(s.Message(), "invalid UTF-8"):
		// gRPC refuses to marshal strings that aren't valid UTF-8.
		return "an argument isn't valid UTF-8: set the terminal to UTF-8", true
	case omitsTenant(reason, s.Message()):
		// The name may come from the environment or a file, where the user doesn't see it.
		details = fmt.Sprintf(". This command used the tenant %q", c.Tenant()) + details
	}
	return StatusText(s.Proto()) + details, reason == "INVALID_ARGUMENT"
}

// omitsTenant reports whether an error depends on the tenant, but its message doesn't name it.
func omitsTenant(reason, message string) bool {
	dependsOnTenant := reason == "UNKNOWN_TENANT" || reason == "UNKNOWN_VERSION"
	return dependsOnTenant && !strings.Contains(message, `tenant "`)
}

// StatusText formats a status's message, reason and hint on one line. Server messages aren't
// CLI-specific, so the hint suggests a command to run.
func StatusText(s *statuspb.Status) string {
	reason := ReasonOf(s)
	text := fmt.Sprintf("%s (%s)", shortField(s.GetMessage()), reason)
	switch reason {
	case "UNKNOWN_PERMISSION":
		text += ": 'consentd policy show' lists the permissions"
	case "UNKNOWN_TENANT":
		text += ": see --tenant and 'consentd tenant list'"
	case "PERMISSION_DENIED":
		// A server without a callers file has named its own remedy.
		if !strings.Contains(s.GetMessage(), "without a callers file") {
			text += ": an operator can add roles and tenants in the server's callers file"
		}
	case "ETAG_MISMATCH":
		text += ": 'consentd policy show -o json' prints the newest etag"
	}
	return text
}

// eventField matches an event field path in a request.
var eventField = regexp.MustCompile(`^events(\[\d+\])?\.((attributes|terms|evidence|scope)\.)?`)

// shortField shortens the field name at the start of a message to the command line's name:
// attributes.birth_date becomes birth_date.
func shortField(message string) string { return eventField.ReplaceAllString(message, "") }

// StatusDetails returns the reason and the field violations, one per line.
func StatusDetails(s *status.Status) (reason, lines string) {
	var text strings.Builder
	for _, detail := range s.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			reason = detail.GetReason()
		case *errdetails.BadRequest:
			for _, violation := range detail.GetFieldViolations() {
				field, description := violation.GetField(), violation.GetDescription()
				// Skip a violation that duplicates the status message, with or without the colon
				// (the SDK omits it).
				if m := s.Message(); m != field+": "+description && m != field+" "+description {
					text.WriteString("\n  " + shortField(field+": "+description))
				}
			}
		case *errdetails.RetryInfo:
			fmt.Fprintf(&text, "\n  retry after %s", detail.GetRetryDelay().AsDuration())
		}
	}
	return reason, text.String()
}

// ReasonOf returns the status's error reason, falling back to the gRPC code name.
func ReasonOf(s *statuspb.Status) string {
	if reason, _ := StatusDetails(status.FromProto(s)); reason != "" {
		return reason
	}
	return codes.Code(s.GetCode()).String()
}
