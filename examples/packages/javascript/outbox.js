// An outbox that delivers submitted forms to consentd, so that the last click always wins.
//
// The application calls store(). Run this file as the worker, in exactly one process. With
// authentication, set CONSENTD_TOKEN_FILE.
'use strict';

const { DatabaseSync } = require('node:sqlite');
const { setTimeout: sleep } = require('node:timers/promises');
const { Consentd } = require('consentd');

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

/** @type {(where: string, ...values: string[]) => any[]} */
const select = (where, ...values) => db.prepare(`
  SELECT id, customer AS subject, choices AS text, submitted_at AS millis
  FROM forms WHERE ${where} ORDER BY id`).all(...values);

/**
 * Stores a form, unless it is invalid. Call this before you confirm it to the customer.
 * @type {(customer: string, choices: Choices, options?: import('consentd').FormOptions) => void}
 */
function store(customer, choices, options = {}) {
  const earlier = select('customer = ?', String(customer));
  const form = Consentd.encodeForm(customer, choices, options, earlier);
  insert.run({ customer: String(customer), choices: form });
}

/**
 * Returns the undelivered choices, which a settings page shows instead of consentd's.
 * @type {(customer: string) => Choices}
 */
function pending(customer) {
  return Consentd.pendingChoices(select('customer = ? AND NOT delivered', String(customer)));
}

/**
 * Sends the undelivered forms. Delivered forms stay in the table as the proof.
 * @type {(consentd: Consentd) => Promise<void>}
 */
async function deliver(consentd) {
  let done;
  do {
    done = await consentd.deliverForms(select('NOT delivered'));
    for (const id of done) db.prepare('UPDATE forms SET delivered = 1 WHERE id = ?').run(id);
  } while (done.length > 0);
}

/** @type {() => Promise<void>} */
async function main() {
  const tokenFile = process.env.CONSENTD_TOKEN_FILE;
  const consentd = new Consentd('http://127.0.0.1:7436', { tokenFile });
  for (;;) {
    await deliver(consentd).catch((error) => console.error('outbox failed:', error));
    await sleep(1000);
  }
}

module.exports = { store, pending };
if (require.main === module) main();
