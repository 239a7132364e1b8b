// Package outbox delivers submitted forms to consentd, so that the last click always wins. It is an
// example to copy into your application, with SQL for SQLite.
//
// Open the database with a busy timeout, or concurrent saves fail. With modernc.org/sqlite:
//
//	db, err := sql.Open("sqlite", "shop.db?_pragma=busy_timeout(5000)")
//	_, err = db.Exec(outbox.Schema)
//	go outbox.Run(ctx, db, consentd) // in exactly one process
//
// The settings page then calls Store.
package outbox

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"time"

	"github.com/consentd/consentd/client"
)

// Schema creates the table in the application's own database.
const Schema = `
CREATE TABLE IF NOT EXISTS forms (
	id INTEGER PRIMARY KEY AUTOINCREMENT, customer TEXT NOT NULL, choices TEXT NOT NULL,
	submitted_at INTEGER NOT NULL, delivered INTEGER NOT NULL DEFAULT 0);
CREATE INDEX IF NOT EXISTS forms_by_customer ON forms (customer);
CREATE INDEX IF NOT EXISTS undelivered_forms ON forms (id) WHERE NOT delivered`

// A form gets the database's time in Unix milliseconds, and is later than the customer's last form.
const insert = `
INSERT INTO forms (customer, choices, submitted_at)
SELECT ?1, ?2, max(round((julianday() - 2440587.5) * 86400000), coalesce(max(submitted_at), 0) + 1)
FROM forms WHERE customer = ?1`

// Store stores a form. Call it before you confirm the form to the customer.
func Store(ctx context.Context, db *sql.DB, customer string, choices map[string]bool) error {
	text, err := json.Marshal(choices)
	if err != nil {
		return err
	}

	// The form is stored even if the customer closes the page.
	_, err = db.ExecContext(context.WithoutCancel(ctx), insert, customer, string(text))
	return err
}

// Pending returns the undelivered choices, which a settings page shows instead of consentd's.
func Pending(ctx context.Context, db *sql.DB, customer string) (map[string]bool, error) {
	forms, err := query(ctx, db, selectUndelivered+" AND customer = ? ORDER BY id", customer)

	choices := map[string]bool{}
	for _, form := range forms {
		maps.Copy(choices, form.Choices)
	}
	return choices, err
}

// Run delivers the stored forms once a second, until the context ends.
func Run(ctx context.Context, db *sql.DB, consentd *client.Client) {
	for ctx.Err() == nil {
		if err := deliver(ctx, db, consentd); err != nil {
			slog.ErrorContext(ctx, "outbox failed", "error", err)
		}

		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
}

// deliver sends the undelivered forms in order. Delivered forms stay in the table as the proof.
func deliver(ctx context.Context, db *sql.DB, consentd *client.Client) error {
	forms, err := query(ctx, db, selectUndelivered+" ORDER BY id")
	if err != nil {
		return err
	}

	waiting := map[string]bool{} // customers with an earlier form that must be retried
	for _, form := range forms {
		if err := ctx.Err(); err != nil {
			return err
		}
		if waiting[form.Subject] { // a yes waits for the earlier form, but a no never waits
			maps.DeleteFunc(form.Choices, func(_ string, yes bool) bool { return yes })
		}

		err := consentd.RecordForm(ctx, form.Form)
		if failed, ok := errors.AsType[*client.FormError](err); ok {
			slog.WarnContext(ctx, "form failed", "id", form.id, "error", err)
			waiting[form.Subject] = waiting[form.Subject] || failed.MustRetry
		}
		if waiting[form.Subject] {
			continue
		}

		const update = "UPDATE forms SET delivered = 1 WHERE id = ?"
		if _, err := db.ExecContext(ctx, update, form.id); err != nil {
			return err
		}
	}
	return nil
}

const selectUndelivered = `
SELECT id, customer, choices, submitted_at FROM forms WHERE NOT delivered`

type storedForm struct {
	client.Form
	id int64
}

func query(ctx context.Context, db *sql.DB, statement string, args ...any) ([]storedForm, error) {
	rows, err := db.QueryContext(ctx, statement, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close() //nolint:errcheck // rows.Err reports a failure

	var forms []storedForm
	for rows.Next() {
		form := storedForm{Form: client.Form{Source: "settings", Method: "web_form"}}
		var choices []byte
		var millis int64
		if err := rows.Scan(&form.id, &form.Subject, &choices, &millis); err != nil {
			return nil, err
		}
		if err := json.Unmarshal(choices, &form.Choices); err != nil {
			return nil, err
		}

		form.Reference = fmt.Sprintf("forms/%d", form.id)
		form.SubmittedAt = time.UnixMilli(millis)
		forms = append(forms, form)
	}
	return forms, rows.Err()
}
