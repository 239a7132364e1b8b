// An outbox that delivers submitted forms to consentd, so that the last click always wins.
//
// The application calls store(). Run this file as the worker, in exactly one process. It needs
// Node 22.13 or later for SQLite.
'use strict';

const { DatabaseSync } = require('node:sqlite');
const { setTimeout: sleep } = require('node:timers/promises');
const { Consentd, FormError } = require('consentd');

/** @typedef {Record<string, boolean>} Choices */

const db = new DatabaseSync('shop.db'); // the application's own database
db.exec(`
  PRAGMA busy_timeout = 5000;
  CREATE TABLE IF NOT EXISTS forms (
    id INTEGER PRIMARY KEY AUTOINCREMENT, customer TEXT NOT NULL, choices TEXT NOT NULL,
    submitted_at INTEGER NOT NULL, delivered INTEGER NOT NULL DEFAULT 0);
  CREATE INDEX IF NOT EXISTS forms_by_customer ON forms (customer);
  CREATE INDEX IF NOT EXISTS undelivered_forms ON forms (id) WHERE NOT delivered`);

// A form gets the database's time in Unix milliseconds, and is later than the customer's last form.
const insert = db.prepare(`
  INSERT INTO forms (customer, choices, submitted_at)
  SELECT :customer, :choices,
    max(round((julianday() - 2440587.5) * 86400000), coalesce(max(submitted_at), 0) + 1)
  FROM forms WHERE customer = :customer`);

/**
 * Stores a form. Call this before you confirm the form to the customer.
 * @type {(customer: string, choices: Choices) => void}
 */
function store(customer, choices) {
  insert.run({ customer: String(customer), choices: JSON.stringify(choices) });
}

/**
 * Returns the undelivered choices, which a settings page shows instead of consentd's.
 * @type {(customer: string) => Choices}
 */
function pending(customer) {
  const select = 'SELECT choices FROM forms WHERE customer = ? AND NOT delivered ORDER BY id';
  const rows = db.prepare(select).all(String(customer));
  return Object.assign({}, ...rows.map((row) => JSON.parse(String(row.choices))));
}

/**
 * Sends the undelivered forms in order. Delivered forms stay in the table as the proof.
 * @type {(consentd: Consentd) => Promise<void>}
 */
async function deliver(consentd) {
  const waiting = new Set(); // customers with an earlier form that must be retried

  for (const form of db.prepare('SELECT * FROM forms WHERE NOT delivered ORDER BY id').all()) {
    const customer = String(form.customer);
    let choices = JSON.parse(String(form.choices));
    if (waiting.has(customer)) { // a yes waits for the earlier form, but a no never waits
      choices = Object.fromEntries(Object.entries(choices).filter(([, yes]) => !yes));
    }

    try {
      await consentd.recordForm(customer, choices, {
        reference: `forms/${form.id}`, source: 'settings', method: 'web_form',
        submittedAt: new Date(Number(form.submitted_at)),
      });
    } catch (error) {
      if (!(error instanceof FormError)) throw error;
      console.warn(`form ${form.id}: ${error.message}`);
      if (error.mustRetry) waiting.add(customer);
    }

    if (!waiting.has(customer)) {
      db.prepare('UPDATE forms SET delivered = 1 WHERE id = ?').run(form.id);
    }
  }
}

/** @type {() => Promise<void>} */
async function main() {
  const consentd = new Consentd('http://127.0.0.1:7436');
  for (;;) {
    await deliver(consentd).catch((error) => console.error('outbox failed:', error));
    await sleep(1000);
  }
}

module.exports = { store, pending };
if (require.main === module) main();
