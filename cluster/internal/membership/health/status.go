package health

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster/repair"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Status converts a member to its API message. flaws lists additional problems, such as a slow disk
// or a wrong clock. They mark the member as unhealthy in the message, but don't keep it from voting
// or leading. Empty strings are ignored.
func (m *Member) Status(leader string, flaws ...string) *consentv1.Member {
	reasons := append([]string{m.Unhealthy}, flaws...)
	reasons = slices.DeleteFunc(reasons, func(reason string) bool { return reason == "" })

	role := consentv1.MemberRole_MEMBER_ROLE_LEARNER
	switch {
	case m.ID == leader:
		role = consentv1.MemberRole_MEMBER_ROLE_LEADER
	case m.Voter:
		role = consentv1.MemberRole_MEMBER_ROLE_VOTER
	}

	report := m.Report // nil if the member hasn't answered
	status := &consentv1.Member{
		Id:                     m.ID,
		Address:                m.Address,
		Role:                   role,
		TrailsLeaderBy:         m.Lag,
		Healthy:                len(reasons) == 0,
		UnhealthyBecause:       strings.Join(reasons, ", and "),
		Answered:               report != nil,
		Applied:                report.GetApplied(),
		LastTerm:               report.GetLastTerm(),
		LastIndex:              report.GetLastIndex(),
		Version:                report.GetVersion(),
		Listen:                 report.GetListen(),
		CertificateExpires:     Timestamp(report.GetCertificateExpiresS()),
		PeerCertificateExpires: Timestamp(report.GetPeerCertificateExpiresS()),
		MemoryBytes:            report.GetMemoryBytes(),
		MemoryLimitBytes:       report.GetMemoryLimitBytes(),
		DiskFreeBytes:          report.GetDiskFreeBytes(),
		DiskIoBytes:            report.GetDiskIoBytes(),
		Load:                   report.GetLoad(),
	}

	// A negative time means that the member has had no contact with a leader.
	if ms := report.GetLastContactMs(); report != nil && ms >= 0 {
		status.LastContact = durationpb.New(time.Duration(ms) * time.Millisecond)
	}
	return status
}

// PartialAuthentication returns a warning if some members require authentication and others don't,
// or "". It doesn't make a member unhealthy, because a rolling restart that enables authentication
// passes through this state.
func (c *Cluster) PartialAuthentication() string {
	var enabled, disabled []string
	for i := range c.Members {
		switch m := &c.Members[i]; {
		case m.Report == nil || m.Report.RequiresAuthentication == nil:
			// The setting of an unreachable or older member is unknown.
		case m.Report.GetRequiresAuthentication():
			enabled = append(enabled, m.ID)
		default:
			disabled = append(disabled, m.ID)
		}
	}
	if len(enabled) == 0 || len(disabled) == 0 {
		return ""
	}

	return fmt.Sprintf("authentication is enabled on %s, but not on %s: anyone who can connect to "+
		"a replica without it can read and change every record, and control the cluster. Start "+
		"every replica with --callers", strings.Join(enabled, ", "), strings.Join(disabled, ", "))
}

// Addressed appends --addr with the running members' addresses to a stopped member's recovery
// commands. It skips offline commands and those that already have --addr.
func (c *Cluster) Addressed(commands []string) []string {
	var addresses []string
	for i := range c.Members {
		if address := c.Members[i].apiAddress(); address != "" {
			addresses = append(addresses, address)
		}
	}

	addressed := slices.Clone(commands)
	for i, command := range commands {
		needsServer := repair.IsMerge(command) || !strings.Contains(command, " --data-dir ")
		if needsServer && !strings.Contains(command, " --addr ") && len(addresses) > 0 {
			addressed[i] += " --addr " + strings.Join(addresses, ",")
		}
	}
	return addressed
}

// apiAddress returns the member's API address as reachable from other members' hosts. It returns ""
// if there is none or the member didn't respond.
func (m *Member) apiAddress() string {
	peerHost, _, _ := net.SplitHostPort(m.Address) // empty after an error
	for _, listen := range m.Report.GetListen() {
		host, port, err := net.SplitHostPort(listen)
		switch {
		case err != nil, host == "unix":
		case host == "", net.ParseIP(host).IsUnspecified():
			return net.JoinHostPort(peerHost, port)
		case !isLoopback(host), isLoopback(peerHost):
			return listen
		}
	}
	return ""
}

func isLoopback(host string) bool { return host == "localhost" || net.ParseIP(host).IsLoopback() }

// Timestamp converts Unix seconds to a timestamp. It returns nil for 0.
func Timestamp(seconds int64) *timestamppb.Timestamp {
	if seconds == 0 {
		return nil
	}
	return &timestamppb.Timestamp{Seconds: seconds}
}
