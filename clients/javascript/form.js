// Records submitted forms, directly or from an outbox. A form's opt-outs are recorded even if the
// rest of it is rejected.
'use strict';

const { inspect, types } = process.getBuiltinModule('node:util');
const { checkOptions, checkPlain, idOf, permissionPattern } = require('./checks.js');
const { ConsentdError, isOutage } = require('./replies.js');

// A retry fails again for these reasons. After FUTURE_TIME, it could undo a later opt-out.
const permanentReasons = [
  'NO_EFFECT', 'INVALID_ARGUMENT', 'UNKNOWN_PERMISSION', 'HISTORY_TOO_LONG', 'TOO_MANY_NAMES',
  'MESSAGE_TOO_LARGE', 'FUTURE_TIME'];
// In these states the server still accepts opt-outs, so a retry would only delay them.
const notRetried = ['STORAGE_FULL', 'RESTORING'];
const methods = ['web_form', 'app', 'email', 'sms', 'phone', 'paper', 'in_person', 'banner'];
const optionNames = ['reference', 'source', 'method', 'submittedAt', 'noticeVersion'];
const maxClockSkew = 5 * 60_000; // milliseconds
const maxBytes = 256; // the server's limit for ids and sources
const defaults = { source: 'settings', method: 'web_form' };

/**
 * @typedef {import('./consentd').Form} Form
 * @typedef {import('./consentd').StoredForm} StoredForm
 * @typedef {{subject: string, kind: string, scope: {permissions: string[]}, occurred_at: Date}}
 *   Event
 * @typedef {<T>(events: Event[], read: (response: any) => T,
 *   options: {compare?: boolean, validateOnly?: boolean, notRetried?: string[]})
 *   => Promise<T>} Write
 */

/** A form wasn't fully recorded, or one of its consents has no effect. */
class FormError extends ConsentdError {
  /**
   * @param {string} message
   * @param {string} reason
   * @param {{optOutsRecorded?: boolean, cause?: unknown}} options
   */
  constructor(message, reason = '', options = {}) {
    super(message, reason, options);
    this.name = 'FormError';
    this.optOutsRecorded = options.optOutsRecorded ?? false;
    this.mustRetry = !(this.optOutsRecorded && permanentReasons.includes(reason));
  }
}

/**
 * Writes the whole form, or only its opt-outs if it is rejected.
 * @param {Write} write
 * @param {unknown} subject
 * @param {Record<string, boolean>} choices
 * @param {Form} form
 */
async function recordForm(write, subject, choices, form) {
  const hasNo = Object.values(choices ?? {}).includes(false);
  const failure = (cause, optOutsRecorded) => formError(cause, hasNo, optOutsRecorded);

  let events;
  try {
    events = eventsOf(subject, choices, form?.submittedAt);
  } catch (error) {
    throw failure(error, false);
  }
  if (events.length === 0) return;

  let ineffective;
  try {
    ineffective = await writeForm(write, events, form);
  } catch (error) {
    if (error.reason === 'UNCOVERED') throw failure(error, false); // the intended name is allowed
    if (error[isOutage]) throw failure(error, !hasNo);

    const unrecorded = await writeRefusals(write, events.filter((event) => !isConsent(event)));
    throw unrecorded ? failure(unrecorded, false) : failure(error, true);
  }

  if (ineffective.length > 0) {
    const message = `the consent has no effect: ${ineffective.join(', ')}`;
    throw failure(new ConsentdError(message, 'NO_EFFECT'), true);
  }
}

/**
 * Validates a choice against the policy, and records nothing.
 * @type {(write: Write, permission: string, yes: boolean) => Promise<void>}
 */
async function probeChoice(write, permission, yes) {
  const events = eventsOf('outbox-probe', { [permission]: yes }, new Date());
  await write(events, () => {}, { validateOnly: true, notRetried });
}

/**
 * Returns an event without evidence for each choice, sorted by permission.
 * @param {any} subject
 * @param {Record<string, unknown>} choices
 * @param {unknown} submittedAt
 * @returns {Event[]}
 */
function eventsOf(subject, choices, submittedAt) {
  checkPlain('choices', choices);
  const permissions = Object.keys(choices).sort();
  if (permissions.length === 0) return [];

  const id = subject && idOf(subject.toJSON?.() ?? subject);
  if (!id || typeof id !== 'string') throw invalid('subject', subject, "the person's id");
  if (!types.isDate(submittedAt) || Number.isNaN(submittedAt.getTime())) {
    throw invalid('submittedAt', submittedAt, 'a valid Date');
  }

  return permissions.map((permission) => {
    const choice = choices[permission];
    if (typeof choice !== 'boolean') {
      throw invalid(`choice for ${permission}`, choice, 'true or false');
    }
    return {
      subject: id, kind: choice ? 'EVENT_KIND_GRANTED' : 'EVENT_KIND_REFUSED',
      scope: { permissions: [permission] }, occurred_at: new Date(submittedAt),
    };
  });
}

/**
 * Writes all events with the form's evidence, and returns why consents have no effect.
 * @param {Write} write
 * @param {Event[]} events
 * @param {Form} form
 * @returns {Promise<string[]>}
 */
async function writeForm(write, events, form) {
  const evidence = evidenceOf(form);
  const hasYes = events.some(isConsent);

  // The server would date the consent by its arrival, so a retry could undo a later opt-out.
  if (hasYes && form.submittedAt.getTime() > Date.now() + maxClockSkew) {
    throw new ConsentdError(`submittedAt ${form.submittedAt.toISOString()} is in the future: ` +
      'check the time zone and the clock', 'FUTURE_TIME');
  }

  return write(
    events.map((event) => ({ ...event, evidence })),
    (response) => ineffectiveConsents(events, response), { compare: hasYes, notRetried });
}

/**
 * Writes each refusal alone, so that an invalid name doesn't stop the others.
 * @param {Write} write
 * @param {Event[]} refusals
 * @returns {Promise<ConsentdError | undefined>}
 */
async function writeRefusals(write, refusals) {
  const errors = [];
  for (const refusal of refusals) {
    try {
      await write([refusal], () => {}, { notRetried });
    } catch (error) {
      errors.push(error);
      if (error[isOutage]) break;
    }
  }

  // UNCOVERED must not hide a failed write, because an outbox takes it as an acknowledgement.
  return errors.find(({ reason }) => reason !== 'UNCOVERED') ?? errors[0];
}

/** @param {Form} form */
function evidenceOf(form) {
  checkOptions('the form', form, optionNames);
  const { reference, source, method, noticeVersion } = form;

  for (const [name, value] of Object.entries({ reference, source })) {
    if (typeof value !== 'string' || !value) throw invalid(name, value, 'a non-empty string');
  }
  if (!methods.includes(method)) throw invalid('method', method, `one of ${methods.join(', ')}`);
  if (!Number.isInteger(noticeVersion ?? 0)) {
    throw invalid('noticeVersion', noticeVersion, 'an integer');
  }

  const evidence = { method: `METHOD_${method.toUpperCase()}`, source, reference };
  return noticeVersion ? { ...evidence, notice_version: noticeVersion } : evidence;
}

/**
 * Returns an explanation for each consent that has no effect.
 * @param {Event[]} events
 * @param {any} response
 * @returns {string[]}
 */
function ineffectiveConsents(events, { effects, comparison }) {
  // There are no answers if the caller lacks the check role.
  const answers = comparison?.subjects?.[0]?.answers ?? [];

  return events.flatMap((event, i) => {
    const [permission] = event.scope.permissions;
    const answer = answers.find((one) => one.permission === permission);
    const why = isConsent(event) && whyIneffective(effects[i], answer);
    return why ? [`${permission} ${why}`] : [];
  });
}

/**
 * Returns why a consent has no effect, or an empty string if it has one.
 * @param {string} effect
 * @param {any} answer
 */
function whyIneffective(effect, answer) {
  const isSuperseded = effect === 'EFFECT_SUPERSEDED';
  if (!answer) return isSuperseded ? 'is superseded by a later opt-out or erasure' : '';
  if (answer.after.allowed === true) return '';

  const reason = String(answer.after.reason).replace('REASON_', '');
  const awaitsOptIn = answer.needs_confirmation === true;
  return awaitsOptIn && !isSuperseded ? '' : `is still denied (${reason})`;
}

/** @param {Event} event */
function isConsent(event) {
  return event.kind === 'EVENT_KIND_GRANTED';
}

/**
 * @param {string} name
 * @param {unknown} value
 * @param {string} expected
 */
function invalid(name, value, expected) {
  return new TypeError(`invalid ${name} ${inspect(value)}: must be ${expected}`);
}

/**
 * @param {ConsentdError | TypeError} cause A TypeError is about an argument.
 * @param {boolean} hasNo
 * @param {boolean} optOutsRecorded
 */
function formError(cause, hasNo, optOutsRecorded) {
  const reason = cause instanceof ConsentdError ? cause.reason : 'INVALID_ARGUMENT';
  let message = reason ? cause.message.replace(`${reason}: `, '') : cause.message;
  const outcome = optOutsRecorded ? 'are recorded' : 'may not be in effect';
  if (hasNo) message += `; the form's opt-outs ${outcome}`;
  return new FormError(message, reason, { optOutsRecorded, cause });
}

/** @type {typeof import('./consentd').Consentd.encodeForm} */
function encodeForm(subject, choices, options, earlier) {
  checkOptions('the options', options, ['source', 'method', 'noticeVersion', 'token']);
  const { source = defaults.source, method = defaults.method } = options;
  const { noticeVersion = 0, token = '' } = options;

  checkText('subject', subject && idOf(Object(subject).toJSON?.() ?? subject), 1);
  checkText('source', source, 1);
  checkText('token', token, 0);
  let kept = checkedChoices(choices);
  if (!methods.includes(method)) throw invalid('method', method, `one of ${methods.join(', ')}`);
  if (!Number.isInteger(noticeVersion) || noticeVersion < 0 || noticeVersion >= 2 ** 32) {
    throw invalid('noticeVersion', noticeVersion, 'an unsigned 32-bit integer');
  }

  for (const row of token ? earlier : []) {
    let old;
    try {
      old = decode(row);
    } catch { // an unreadable row must not prevent an opt-out
      continue;
    }
    if (old.token === token) kept = kept.filter(([name, yes]) => !yes || !old.choices[name]);
  }

  return JSON.stringify({
    choices: Object.fromEntries(kept), source, method, notice_version: noticeVersion, token,
  });
}

/** @type {(name: string, text: any, minBytes: number) => void} */
function checkText(name, text, minBytes) {
  if (!text?.isWellFormed?.() || text.length < minBytes || Buffer.byteLength(text) > maxBytes) {
    throw new TypeError(`invalid ${name}: must be ${minBytes} to ${maxBytes} bytes of UTF-8`);
  }
}

/**
 * Returns valid choices. A no applies in any letter case, as at the server, and beats a yes.
 * @type {(choices: Record<string, unknown>) => [string, boolean][]}
 */
function checkedChoices(choices) {
  checkPlain('choices', choices);

  const checked = new Map();
  for (const [given, choice] of Object.entries(choices)) {
    const name = choice === false ? given.toLowerCase() : given;
    if (!permissionPattern.test(name)) {
      throw invalid('permission', name, 'a lowercase name, such as newsletter/email');
    }
    if (typeof choice !== 'boolean') throw invalid(`choice for ${name}`, choice, 'true or false');
    checked.set(name, choice && checked.get(name) !== false);
  }
  return [...checked];
}

/** @param {StoredForm} row */
function decode({ id, text, millis }) {
  if (typeof text !== 'string' || !text.startsWith('{') || !(Number(millis) > 0)) {
    throw invalid('stored form', id, 'a text from encodeForm, with Unix milliseconds');
  }

  const form = JSON.parse(text);
  const isBare = !form.choices || typeof form.choices !== 'object'; // from the example of 0.7.0
  return { ...defaults, ...(isBare ? { choices: form } : form) };
}

/** @type {typeof import('./consentd').Consentd.pendingChoices} */
function pendingChoices(forms) {
  return Object.fromEntries(forms.flatMap((row) => Object.entries(decode(row).choices)));
}

module.exports = { FormError, decode, encodeForm, pendingChoices, probeChoice, recordForm };
