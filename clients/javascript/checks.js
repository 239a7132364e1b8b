// Checks what the caller passes, because a mistake in it may hide an opt-out.
'use strict';

const { ConsentdError } = require('./replies.js');

const signalNames = ['tc_string', 'gpp', 'gpp_sid', 'gpc', 'vendors'];

// Throws for anything but a plain object. The fields of a promise or Map would be left out, and one
// of them may be an opt-out.
function checkPlain(what, value) {
  const prototype = Object(value) === value ? Object.getPrototypeOf(value) : undefined;
  // The prototype of all objects differs between the contexts of node:vm, which some tests use.
  if (prototype === null || prototype && Object.hasOwn(prototype, 'isPrototypeOf')) return;
  if (typeof value?.then === 'function') throw new TypeError(`${what} is a promise: await it`);
  const type = value?.constructor?.name ?? value;
  throw new TypeError(`${what} must be a plain object such as {}, not ${type}`);
}

// Throws for an option that isn't there, because it may be an opt-out, and for a time in a text.
function checkOptions(what, options, names) {
  checkPlain(what, options);
  for (const [name, value] of Object.entries(options)) {
    if (!names.includes(name)) {
      throw new TypeError(`there is no option ${name}, only ${names.join(', ')}`);
    }
    const isTime = name.toLowerCase().endsWith('timeout') && value !== undefined;
    if (isTime && !(typeof value === 'number' && value > 0 && value < 1e8)) {
      throw new TypeError(
        `${name} must be a number of milliseconds, not the ${typeof value} ${value}`);
    }
  }
}

// Returns what a question knows of the person besides the subject.
function knownOf(options, names) {
  checkOptions('options', options, names);
  const signals = options.signals || {}; // `condition && {…}` may be false
  checkOptions('signals', signals, signalNames);

  const { alsoKnownAs } = options;
  const ids = (Array.isArray(alsoKnownAs) ? alsoKnownAs : [alsoKnownAs])
    .filter((id) => id !== undefined && id !== null);
  if (ids.some((id) => typeof id === 'object' && signalNames.some((name) => name in id))) {
    throw new TypeError('alsoKnownAs has signals: pass them as signals');
  }
  return {
    also_known_as: ids.map(idOf), signals, similar_goods: options.similarGoods ?? false,
  };
}

// Returns whether a value can be an id. Whole numbers from 2^53 on are rounded, so that they may be
// somebody else's.
function isId(id) {
  if (typeof id === 'string' || typeof id === 'object' && id) return true;
  const number = typeof id === 'bigint' ? Number(id) : id;
  return Number.isSafeInteger(number) && number !== 0;
}

// Returns an id as a text. Objects such as those of MongoDB become texts in JSON.
function idOf(id) {
  if (isId(id)) return typeof id === 'object' ? id : String(id);
  throw new ConsentdError(
    'an id must be a text, or a whole number other than 0 and below 2^53', 'INVALID_ARGUMENT');
}

module.exports = { checkOptions, checkPlain, idOf, isId, knownOf };

