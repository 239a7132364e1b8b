package clonecheck

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// Witness records another member's start id, after verifying that the calling process responds at
// its claimed address. It returns consent.ErrUnknownMember if the caller is a clone.
func (d *Detector) Witness(ctx context.Context, notice *peerv1.ChangeMembershipRequest) error {
	id := notice.GetNodeId()
	listed, _ := raftconf.Split(d.replica.Servers(), id)
	if listed.ID == "" {
		return nil // unknown member: nothing to compare against
	}

	knownAddress := string(listed.Address)
	if d.options.Mux != nil {
		knownAddress = d.options.Mux.AddressOf(id, knownAddress)
	}
	moved := knownAddress != notice.GetAddress()

	// A caller that already knows its data is outdated sends no start id, and only asks for the
	// cause. At a different address, it is a clone. At the known address, it is the real member
	// with rolled-back data.
	if len(notice.GetStart()) == 0 {
		if moved {
			return d.refuseClone(notice, knownAddress)
		}
		return nil
	}

	// Call the known address first, in case the original is running or still starting there
	// (consent.ErrNotReady). Assume that the member has moved only if the original is down.
	report, err := d.callBack(ctx, raftconf.PeerOf(listed))
	originalIsDown := err != nil && !errors.Is(err, consent.ErrNotReady)
	if moved && originalIsDown {
		report, err = d.callBack(ctx, raftconf.Peer{ID: id, Address: notice.GetAddress()})
	}
	if err != nil {
		return err
	}
	if !bytes.Equal(report.GetInstance(), notice.GetInstance()) {
		return d.refuseClone(notice, knownAddress)
	}

	// Redirect connections locally, because there may be no leader to update the configuration.
	if moved && d.options.Mux != nil {
		d.options.Mux.Redirect(id, string(listed.Address), notice.GetAddress())
	}
	d.endCloneWarning(notice.GetAddress())

	// Don't record start ids for learners, which may rejoin with an empty data directory.
	if listed.Suffrage != raft.Voter {
		return nil
	}

	// Store the member's current status before its new start id. Otherwise that id could be paired
	// with the applied index of a previous data directory.
	d.options.Notes.Record(raftconf.PeerOf(listed), report)
	return d.options.Notes.NoteStart(id, string(notice.GetStart()))
}

// callBack fetches a member's status report from the given address.
func (d *Detector) callBack(
	ctx context.Context, peer raftconf.Peer,
) (*peerv1.ReportResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, health.ReportTimeout)
	defer cancel()

	report, err := d.peers.Report(ctx, peer)

	// Retry only connection failures, and only until ctx is done.
	if ctx.Err() != nil || !errors.Is(err, consent.ErrUnreached) {
		return report, err
	}

	// Retry on a new connection. The existing one fails immediately during its reconnect backoff,
	// even if the member is back up.
	_, others := raftconf.Split(d.replica.Servers(), peer.ID)
	d.peers.Keep(raftconf.Peers(others))
	return d.peers.Report(ctx, peer)
}

// refuseClone reports a clone in the log and the cluster status, and returns the error to send to
// it.
func (d *Detector) refuseClone(
	notice *peerv1.ChangeMembershipRequest, originalAddress string,
) error {
	text := fmt.Sprintf("%s is at %s, and a replica that advertises %s has a copy of its data",
		notice.GetNodeId(), originalAddress, notice.GetAddress())
	d.cloneAddress.Store(new(notice.GetAddress()))
	d.options.Warnings.Show(copyWarning,
		"refused at "+d.replica.Now().UTC().Format(time.RFC3339)+": "+text)
	d.options.Logger.Error("refused a replica", "error", text)
	return fmt.Errorf("%w: %s", consent.ErrUnknownMember, text)
}

// endCloneWarning clears the clone warning once a legitimate member uses the clone's address.
func (d *Detector) endCloneWarning(address string) {
	if clone := d.cloneAddress.Load(); clone != nil && *clone == address {
		d.options.Warnings.End(copyWarning)
	}
}
