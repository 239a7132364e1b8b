package people

import (
	"context"
	"time"
)

// Verdict is the former name of PastDecision.
//
// Deprecated: Use PastDecision.
type Verdict = PastDecision

// Ruling is the former name of DecisionReport.
//
// Deprecated: Use DecisionReport.
type Ruling = DecisionReport

// RulingText is the former name of DecisionReportText.
//
// Deprecated: Use DecisionReportText.
type RulingText = DecisionReportText

// Words is the former name of Renderer.
//
// Deprecated: Use Renderer.
type Words = Renderer

// Ruling is the former name of DecisionReport.
//
// Deprecated: Use Tenant.DecisionReport.
func (t *Tenant) Ruling(
	ctx context.Context, id, permission string, at time.Time,
) (*DecisionReport, error) {
	return t.DecisionReport(ctx, id, permission, at)
}

// Words is the former name of Renderer.
//
// Deprecated: Use Tenant.Renderer.
func (t *Tenant) Words(
	ctx context.Context, version int64, tag string, zone *time.Location,
) (*Renderer, error) {
	return t.Renderer(ctx, version, tag, zone)
}

// Words is the former name of Renderer.
//
// Deprecated: Use File.Renderer.
func (f *File) Words(tag string) (*Renderer, error) { return f.Renderer(tag) }

// Ruling is the former name of DecisionReport.
//
// Deprecated: Use Renderer.DecisionReport.
func (w *Renderer) Ruling(r *DecisionReport) *DecisionReportText { return w.DecisionReport(r) }

// Verdict is the former name of PastDecision.
//
// Deprecated: Use Renderer.PastDecision.
func (w *Renderer) Verdict(d *PastDecision) string { return w.PastDecision(d) }
