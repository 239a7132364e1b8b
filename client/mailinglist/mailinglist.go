// Package mailinglist is the former path of package lists.
//
// Released names in this package keep working, but new programs should use package client.
//
// Deprecated: use [lists].
package mailinglist

import (
	"io"
	"time"

	"github.com/consentd/consentd/lists"
)

type (
	// ColumnMapping is [lists.ColumnMapping].
	ColumnMapping = lists.ColumnMapping
	// DateOrder is [lists.DateOrder].
	DateOrder = lists.DateOrder
	// Format is [lists.Format].
	Format = lists.Format
	// Gathered is [lists.SubjectGroups].
	Gathered = lists.SubjectGroups
	// Options is [lists.Options].
	Options = lists.Options
	// Reader is [lists.Reader].
	Reader = lists.Reader
	// Row is [lists.Row].
	Row = lists.Row
	// RowError is [lists.RowError].
	RowError = lists.RowError
	// Schema is [lists.Schema].
	Schema = lists.Schema
	// SubjectGroups is [lists.SubjectGroups].
	SubjectGroups = lists.SubjectGroups
	// TimeRange is [lists.TimeRange].
	TimeRange = lists.TimeRange
	// Writer is [lists.Writer].
	Writer = lists.Writer
)

// Date orders and file formats.
const (
	DateOrderUnknown = lists.DateOrderUnknown
	DayFirst         = lists.DayFirst
	MonthFirst       = lists.MonthFirst

	Auto      = lists.Auto
	Mailchimp = lists.Mailchimp
	CSV       = lists.CSV
	NDJSON    = lists.NDJSON
)

// ErrUnsplit is [lists.ErrUnsplit].
var ErrUnsplit = lists.ErrUnsplit

// Fields is [lists.Fields].
func Fields() []string { return lists.Fields() }

// Gather is [lists.GroupBySubject].
func Gather(paths []string, o Options) (*Gathered, error) { return lists.GroupBySubject(paths, o) }

// GroupBySubject is [lists.GroupBySubject].
func GroupBySubject(p []string, o Options) (*Gathered, error) { return lists.GroupBySubject(p, o) }

// NewCopyWriter is [lists.NewCopyWriter].
func NewCopyWriter(w io.Writer, r *Reader) (*Writer, error) { return lists.NewCopyWriter(w, r) }

// NewWriter is [lists.NewWriter].
func NewWriter(w io.Writer, r *Reader, extra ...string) (*Writer, error) {
	return lists.NewWriter(w, r, extra...)
}

// Open is [lists.Open].
func Open(paths []string, o Options) (*Reader, error) { return lists.Open(paths, o) }

// ParseDate is [lists.ParseDate].
func ParseDate(value string) (string, error) { return lists.ParseDate(value) }

// ParseDateOrder is [lists.ParseDateOrder].
func ParseDateOrder(name string) (DateOrder, error) { return lists.ParseDateOrder(name) }

// ParseFormat is [lists.ParseFormat].
func ParseFormat(name string) (Format, error) { return lists.ParseFormat(name) }

// ParseTime is [lists.ParseTime].
func ParseTime(text string, zone *time.Location) (TimeRange, error) {
	return lists.ParseTime(text, zone)
}
