// Validates arguments, because a mistake in them may hide an opt-out.
'use strict';

const { ConsentdError } = require('./replies.js');

const signalNames = ['tc_string', 'gpp', 'gpp_sid', 'gpc', 'vendors'];

// Throws for anything but a plain object. The fields of a promise or Map would be left out, and one
// of them may be an opt-out.
function checkPlain(what, value) {
  const prototype = Object(value) === value ? Object.getPrototypeOf(value) : undefined;
  // Object.prototype differs between node:vm contexts, which some test runners use.
  if (prototype === null || prototype && Object.hasOwn(prototype, 'isPrototypeOf')) return;
  if (typeof value?.then === 'function') throw new TypeError(`${what} is a promise: await it`);
  const type = value?.constructor?.name ?? value;
  throw new TypeError(`${what} must be a plain object such as {}, not ${type}`);
}

// Throws for an unknown option, which may carry an opt-out, and for an invalid timeout.
function checkOptions(what, options, names) {
  checkPlain(what, options);
  for (const name of Object.keys(options)) {
    if (!names.includes(name)) {
      throw new TypeError(`unknown option ${name}: expected one of ${names.join(', ')}`);
    }
    const value = name === 'timeout' || name === 'writeTimeout' ? options[name] : undefined;
    if (value !== undefined && !(typeof value === 'number' && value > 0 && value < 1e8)) {
      throw new TypeError(
        `${name} must be a number of milliseconds, not the ${typeof value} ${value}`);
    }
  }
}

// Returns a check's optional fields, such as aliases and signals.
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
    also_known_as: ids.map(idOf), signals: withArrays(signals),
    similar_goods: options.similarGoods ?? false,
  };
}

// Returns the signals with arrays in place of other collections, which JSON would encode as {}.
function withArrays(signals) {
  let listed = signals;
  for (const name of ['gpp_sid', 'vendors']) {
    const given = signals[name];
    if (typeof given !== 'object' || Array.isArray(given) || !given?.[Symbol.iterator]) continue;

    // A second check with these signals would find an iterator empty, and ignore the ids.
    if (typeof given.next === 'function') {
      throw new TypeError(`${name} is an iterator, which can be read only once: pass an array`);
    }
    listed = { ...listed, [name]: [...given] };
  }
  return listed;
}

// Returns whether a value can be an id. Integers of 2^53 or more may have been rounded to somebody
// else's id.
function isId(id) {
  if (typeof id === 'string' || typeof id === 'object' && id) return true;
  const number = typeof id === 'bigint' ? Number(id) : id;
  return Number.isSafeInteger(number) && number !== 0;
}

// Returns an id as a string. Objects, such as a MongoDB ObjectId, are converted by their toJSON.
function idOf(id) {
  if (isId(id)) return typeof id === 'object' ? id : String(id);
  throw new ConsentdError(
    'an id must be a string, or a nonzero integer below 2^53', 'INVALID_ARGUMENT');
}

module.exports = { checkOptions, checkPlain, idOf, isId, knownOf };
