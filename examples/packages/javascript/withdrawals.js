// This program stores the withdrawals of the customers in its arguments, and delivers all stored
// ones. It needs Node 22.13 or later for SQLite.
'use strict';

const { DatabaseSync } = require('node:sqlite');
const { setTimeout: sleep } = require('node:timers/promises');
const { Consentd } = require('consentd');

const consentd = new Consentd('http://127.0.0.1:7436');
const shop = new DatabaseSync('shop.db'); // the shop's own database
shop.exec(`CREATE TABLE IF NOT EXISTS withdrawals
  (id INTEGER PRIMARY KEY, customer TEXT, permission TEXT)`);

/**
 * Stores a withdrawal. The page calls this before it thanks the person.
 * @type {(customer: string, permission: string) => void}
 */
function store(customer, permission) {
  const insert = shop.prepare('INSERT INTO withdrawals (customer, permission) VALUES (?, ?)');
  insert.run(customer, permission);
}

/**
 * Sends the stored withdrawals, and deletes those that consentd has acknowledged.
 * @type {() => Promise<void>}
 */
async function deliver() {
  for (const { id, customer, permission } of shop.prepare('SELECT * FROM withdrawals').all()) {
    try {
      await consentd.withdraw(String(customer), String(permission));
      shop.prepare('DELETE FROM withdrawals WHERE id = ?').run(id);
    } catch (error) {
      console.error(`withdrawal ${id} is delivered later:`, error);
    }
  }
}

for (const customer of process.argv.slice(2)) {
  store(customer, 'recommendations');
  console.log('We choose nothing for you any more.');
}

// A real shop runs this loop in a process of its own.
(async () => {
  for (;;) {
    await deliver();
    await sleep(1000);
  }
})();
