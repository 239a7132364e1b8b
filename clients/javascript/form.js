// Records submitted forms with /v1/forms, which keeps their opt-outs even if it rejects the rest,
// and encodes them for an outbox.
'use strict';

const { inspect, types } = process.getBuiltinModule('node:util');
const { checkOptions, checkPlain, idOf } = require('./checks.js');
const { ConsentdError, outcomeOf, warnings } = require('./replies.js');

// The problems that don't fail a form, and their warnings.
const toleratedProblems = new Map([
  ['CHOICE_PROBLEM_RETRACTED', warnings.retracted],
  ['CHOICE_PROBLEM_OTHER_BASIS', '']]);
const methods = ['web_form', 'app', 'email', 'sms', 'phone', 'paper', 'in_person', 'banner'];
const optionNames = ['reference', 'source', 'method', 'submittedAt', 'noticeVersion'];
const permissionPattern = /^[a-z0-9_.-]{1,64}(\/[a-z0-9_.-]{1,64})?$/;
const maxBytes = 256; // the server's limit for ids and sources
const maxReferenceBytes = 512;
const defaults = { source: 'settings', method: 'web_form' };

/**
 * @typedef {import('./consentd').Form} Form
 * @typedef {import('./consentd').StoredForm} StoredForm
 * @typedef {object} Writer The client's calls for forms.
 * @property {(request: object) => Promise<void>} send posts a request to /v1/forms
 * @property {(permission: string, yes: boolean) => Promise<void>} probe validates a choice against
 *   the policy, and records nothing
 * @property {(message: string) => void} warn
 */

/** A form wasn't fully recorded, or one of its choices has no effect. */
class FormError extends ConsentdError {
  /**
   * @param {string} message
   * @param {string} reason
   * @param {{optOutsRecorded?: boolean, mustRetry?: boolean, cause?: unknown}} options
   */
  constructor(message, reason = '', options = {}) {
    super(message, reason, options);
    this.name = 'FormError';
    this.optOutsRecorded = options.optOutsRecorded ?? false;
    this.mustRetry = options.mustRetry ?? true;
  }
}

/**
 * @param {Writer} writer
 * @param {unknown} subject
 * @param {Record<string, boolean>} choices
 * @param {Form} form
 */
async function recordForm(writer, subject, choices, form) {
  const hasNo = Object.values(choices ?? {}).includes(false);

  let request;
  try {
    checkPlain('choices', choices);
    if (Object.keys(choices).length === 0) return;
    request = requestOf(subject, choices, form?.submittedAt);
  } catch (error) {
    throw formError(error, hasNo, { optOutsRecorded: false, mustRetry: true });
  }

  // Evidence that the server can't decode would take the opt-outs with it. Without evidence, the
  // server records them, and rejects the rest.
  let evidenceError;
  try {
    request.evidence = evidenceOf(form);
  } catch (error) {
    evidenceError = error;
  }

  try {
    await writer.send(request);
  } catch (error) {
    const outcome = error[outcomeOf] ?? {};
    const isFinal = outcome.is_final === true;

    const problems = (outcome.ineffective ?? []).map(({ problem }) => problem);
    for (const [problem, warning] of toleratedProblems) {
      if (warning && problems.includes(problem)) writer.warn(warning);
    }
    const isTolerated =
      problems.length > 0 && problems.every((problem) => toleratedProblems.has(problem));
    if (error.reason === 'NO_EFFECT' && isFinal && isTolerated) return;

    const cause = evidenceError && isFinal ? evidenceError : error;
    const optOutsRecorded = outcome.opt_outs_recorded === true || !hasNo;
    throw formError(cause, hasNo, { optOutsRecorded, mustRetry: !isFinal });
  }
}

/**
 * Returns the request without its evidence. Its errors quote nothing that may be an id.
 * @param {any} subject
 * @param {Record<string, unknown>} choices
 * @param {unknown} submittedAt
 * @returns {Record<string, unknown>}
 */
function requestOf(subject, choices, submittedAt) {
  const id = subject && idOf(subject.toJSON?.() ?? subject);
  if (!id || typeof id !== 'string') {
    throw new TypeError("invalid subject: must be the person's id");
  }
  if (!types.isDate(submittedAt) || Number.isNaN(submittedAt.getTime())) {
    throw new TypeError('invalid submittedAt: must be a valid Date');
  }

  const [granted, refused] = [[], []];
  for (const permission of Object.keys(choices).sort()) {
    const choice = choices[permission];
    if (typeof choice !== 'boolean') {
      throw invalid(`choice for ${permission}`, choice, 'true or false');
    }
    // The server rejects "?" as a name, and still records the other opt-outs.
    (choice ? granted : refused).push(isText(permission, maxBytes) ? permission : '?');
  }
  return { subject: id, granted, refused, submitted_at: submittedAt };
}

/** @param {Form} form */
function evidenceOf(form) {
  checkOptions('the form', form, optionNames);
  const { reference, source, method } = form;
  const noticeVersion = form.noticeVersion ?? 0;

  checkText('reference', reference, 1, maxReferenceBytes);
  checkText('source', source, 1);
  checkMethodAndNotice(method, noticeVersion);
  return {
    method: `METHOD_${method.toUpperCase()}`, source, reference, notice_version: noticeVersion,
  };
}

/** @type {(method: string, noticeVersion: number) => void} */
function checkMethodAndNotice(method, noticeVersion) {
  if (!methods.includes(method)) throw invalid('method', method, `one of ${methods.join(', ')}`);
  if (!Number.isInteger(noticeVersion) || noticeVersion < 0 || noticeVersion >= 2 ** 32) {
    throw invalid('noticeVersion', noticeVersion, 'an unsigned 32-bit integer');
  }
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
 * @param {{optOutsRecorded: boolean, mustRetry: boolean}} flags
 */
function formError(cause, hasNo, flags) {
  const reason = cause instanceof ConsentdError ? cause.reason : 'INVALID_ARGUMENT';
  let message = reason ? cause.message.replace(`${reason}: `, '') : cause.message;
  const outcome = flags.optOutsRecorded ? 'are recorded' : 'may not be in effect';
  if (hasNo) message += `; the form's opt-outs ${outcome}`;
  return new FormError(message, reason, { ...flags, cause });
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
  checkMethodAndNotice(method, noticeVersion);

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

/** @type {(name: string, text: any, min: number, max?: number) => void} */
function checkText(name, text, min, max = maxBytes) {
  if (!isText(text, max) || text.length < min) {
    throw new TypeError(`invalid ${name}: must be ${min} to ${max} bytes of UTF-8`);
  }
}

/** @type {(text: any, max: number) => boolean} */
function isText(text, max) {
  return Boolean(text?.isWellFormed?.()) && Buffer.byteLength(text) <= max;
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

module.exports = { FormError, decode, encodeForm, pendingChoices, recordForm };
