// Package outbox delivers submitted forms to consentd, so that the last click always wins. It is an
// example to copy into your application, with SQL for SQLite.
//
// Open the database with a busy timeout, or concurrent saves fail. With modernc.org/sqlite:
//
//	db, err := sql.Open("sqlite", "shop.db?_pragma=busy_timeout(5000)")
//	_, err = db.Exec(outbox.Schema)
//	token := client.WithTokenFile(os.Getenv("CONSENTD_TOKEN_FILE"))
//	consentd, err := client.Dial(ctx, "127.0.0.1:7433", token, client.WithoutWaiting())
//	go outbox.Run(ctx, db, consentd) // in exactly one process
//
// The settings page then calls StoreWithOptions, with its notice version and token.
package outbox

import (
	"context"
	"database/sql"
	"log/slog"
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

// Store is StoreWithOptions for a page without a notice version or token.
func Store(ctx context.Context, db *sql.DB, customer string, choices map[string]bool) error {
	return StoreWithOptions(ctx, db, customer, choices, client.FormOptions{})
}

// StoreWithOptions stores a valid form. Call it before you confirm the form to the customer.
func StoreWithOptions(ctx context.Context, db *sql.DB, customer string, choices map[string]bool,
	options client.FormOptions,
) error {
	ctx = context.WithoutCancel(ctx) // The form is stored even if the customer closes the page.
	earlier, err := query(ctx, db, "customer = ?", customer)
	if err != nil {
		return err
	}
	form, err := client.EncodeForm(customer, choices, options, earlier)
	if err != nil {
		return err
	}

	_, err = db.ExecContext(ctx, insert, customer, form)
	return err
}

// Pending returns the undelivered choices, which a settings page shows instead of consentd's.
func Pending(ctx context.Context, db *sql.DB, customer string) (map[string]bool, error) {
	forms, err := query(ctx, db, "customer = ? AND NOT delivered", customer)
	if err != nil {
		return nil, err
	}
	return client.PendingChoices(forms)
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

// deliver sends the undelivered forms. Delivered forms stay in the table as the proof.
func deliver(ctx context.Context, db *sql.DB, consentd *client.Client) error {
	for {
		forms, err := query(ctx, db, "NOT delivered")
		if err != nil {
			return err
		}
		done := consentd.DeliverForms(ctx, forms)
		if len(done) == 0 {
			return nil
		}

		for _, id := range done {
			const update = "UPDATE forms SET delivered = 1 WHERE id = ?"
			if _, err := db.ExecContext(ctx, update, id); err != nil {
				return err
			}
		}
	}
}

func query(
	ctx context.Context, db *sql.DB, where string, args ...any,
) (forms []client.StoredForm, err error) {
	rows, err := db.QueryContext(ctx,
		"SELECT id, customer, choices, submitted_at FROM forms WHERE "+where+" ORDER BY id",
		args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close() //nolint:errcheck // rows.Err reports a failure

	for rows.Next() {
		var form client.StoredForm
		if err := rows.Scan(&form.ID, &form.Subject, &form.Text, &form.Millis); err != nil {
			return nil, err
		}
		forms = append(forms, form)
	}
	return forms, rows.Err()
}
