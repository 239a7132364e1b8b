// Delivers an outbox's forms. All clients share the design: see client/README.md.
'use strict';

const { decode, recordForm } = require('./form.js');

/** @typedef {import('./consentd').StoredForm} StoredForm */

/** One pass over an outbox. */
class Delivery {
  #writer;
  #held;
  #done = new Set();
  #queued = new Set(); // people with an earlier form that isn't done
  #optedOut = new Set(); // people with an opt-out that is done, but not yet marked
  /** @type {Map<string, boolean>} */
  #probed = new Map();

  /**
   * @param {import('./form.js').Writer} writer
   * @param {Map<string, [string, boolean][]>} held the queued rows whose opt-outs are acknowledged.
   *   Each maps to the choices that must pass a probe before the row is sent again.
   */
  constructor(writer, held) {
    this.#writer = writer;
    this.#held = held;
  }

  /**
   * Sends the forms, and returns the ids of those that are done.
   * @param {readonly StoredForm[]} forms
   */
  async run(forms) {
    const rows = [...forms].map((row) => ({ row, key: keyOf(row) }));
    const earlier = new Set(rows.map(({ key }) => key).filter((key) => this.#held.has(key)));
    for (const key of this.#held.keys()) {
      if (!earlier.has(key)) this.#held.delete(key);
    }

    // Rows that may have an unacknowledged opt-out go first.
    for (const { row, key } of rows) {
      if (earlier.has(key)) this.#queued.add(row.subject);
      else await this.#send(key, row);
    }

    // Held rows follow, unless they still wait for an earlier form or for the policy.
    this.#queued.clear();
    for (const { row, key } of rows) {
      const isNext = earlier.has(key) && !this.#queued.has(row.subject);
      if (isNext && await this.#passesProbes(key, row)) await this.#send(key, row);
      else if (!this.#done.has(row)) this.#queued.add(row.subject);
    }

    return rows.filter(({ row }) => this.#done.has(row)).map(({ row }) => row.id);
  }

  /**
   * Records a row, or only its opt-outs if its consents have to wait.
   * @type {(key: string, row: StoredForm) => Promise<void>}
   */
  async #send(key, row) {
    const { id, subject, millis } = row;
    let choices = [];
    let isUnknown = false;
    try {
      const form = decode(row);
      choices = Object.entries(form.choices);
      const noes = choices.filter(([, yes]) => yes === false);

      // Until an opt-out is marked as delivered, a crash repeats it, which can cancel a yes.
      const yesWaits = this.#queued.has(subject) || this.#optedOut.has(subject);
      if (yesWaits && noes.length < choices.length) {
        this.#queued.add(subject);
        choices = noes;
      }

      await recordForm(this.#writer, subject, Object.fromEntries(choices), {
        reference: `forms/${id}`, source: form.source, method: form.method,
        submittedAt: new Date(Number(millis)), noticeVersion: form.notice_version,
      });
    } catch (error) {
      console.warn(`consentd: form ${id}: ${error.message}`);
      const mustRetry = error.mustRetry !== false;

      // A final UNCOVERED is about a placeholder id, which no change of the policy can fix.
      const { reason } = error;
      isUnknown = reason === 'UNKNOWN_PERMISSION' || (reason === 'UNCOVERED' && mustRetry);
      if (isUnknown || mustRetry) this.#queued.add(subject);

      const isAcknowledged = isUnknown || error.optOutsRecorded;
      if (mustRetry && !isAcknowledged) return;
    }

    if (this.#queued.has(subject)) {
      this.#held.set(key, isUnknown ? choices : []);
    } else {
      this.#done.add(row);
      if (choices.some(([, yes]) => !yes)) this.#optedOut.add(subject);
    }
  }

  /**
   * Returns whether the policy has all of a held row's permissions. It forgets the choices that
   * pass, so that later passes probe only the unknown one.
   * @type {(key: string, row: StoredForm) => Promise<boolean>}
   */
  async #passesProbes(key, row) {
    const suspects = this.#held.get(key) ?? [];
    while (suspects.length > 0) {
      const [[permission, yes]] = suspects;
      const choice = `${permission}=${yes}`;
      if (!this.#probed.has(choice)) {
        this.#probed.set(choice, await this.#probe(row, permission, yes));
      }
      if (!this.#probed.get(choice)) return false;
      suspects.shift();
    }
    return true;
  }

  /** @type {(row: StoredForm, permission: string, yes: boolean) => Promise<boolean>} */
  async #probe({ id }, permission, yes) {
    try {
      await this.#writer.probe(permission, yes);
      return true;
    } catch ({ message }) {
      console.warn(`consentd: forms with ${permission} stay queued, such as ${id}: ${message}`);
      return false;
    }
  }
}

/** @param {StoredForm} row */
function keyOf({ id, subject, text, millis }) {
  return JSON.stringify([id, subject, text, millis],
    (_, value) => (typeof value === 'bigint' ? String(value) : value));
}

module.exports = { Delivery };
