// Validates requests. The gRPC library silently drops unknown fields and enum values, which can
// change the meaning: with a misspelled scope, an event would revoke all objections.
'use strict';

const protobuf = require('protobufjs');

// These events revoke an opt-out. Without a scope, they revoke all of them.
const lifting = ['EVENT_KIND_OBJECTION_LIFTED', 'EVENT_KIND_DELIVERABLE', 'EVENT_KIND_GROUNDS_RECORDED'];

/**
 * Throws a TypeError for the first invalid field or value, with its path and a suggestion.
 *
 * @param {protobuf.Type} type
 * @param {any} message
 * @param {string} [path] of the message within the request
 * @returns {void}
 */
function checkMessage(type, message, path = '') {
  if (!isPlain(message)) {
    const hint = type.fullName === '.google.protobuf.Timestamp' ? 'give timestamp(date)' : 'give an object with its fields';
    throw new TypeError(`${path || 'the request'} is no ${type.name}: ${hint}`);
  }
  for (const [name, value] of Object.entries(message)) {
    const at = path ? `${path}.${name}` : name;
    const field = Object.hasOwn(type.fields, name) ? type.fields[name].resolve() : undefined;
    if (!field) {
      throw new TypeError(`${type.name} has no field ${at}: ${likely(name, Object.keys(type.fields))}`);
    }
    if (value === undefined || value === null) {
      continue; // as if it were left out
    }
    if (!field.repeated) {
      checkValue(field, value, at);
    } else if (Array.isArray(value)) {
      value.forEach((element, i) => checkValue(field, element, `${at}[${i}]`));
    } else {
      throw new TypeError(`${at} is no array`);
    }
  }
}

/**
 * @param {protobuf.Field} field
 * @param {any} value
 * @param {string} at
 */
function checkValue(field, value, at) {
  const type = field.resolvedType;
  if (type instanceof protobuf.Type) {
    checkMessage(type, value, at);
  } else if (type instanceof protobuf.Enum) {
    if (!Object.hasOwn(type.values, value) && !Object.values(type.values).includes(value)) {
      throw new TypeError(`${at} can't be ${value}: ${likely(String(value), Object.keys(type.values))}`);
    }
  } else if (value === undefined || value === null || (typeof value === 'object' && field.type !== 'bytes')) {
    throw new TypeError(`${at} is no ${field.type}`);
  }
}

/** @param {any} value */
function isPlain(value) {
  return typeof value === 'object' && value !== null && [Object.prototype, null].includes(Object.getPrototypeOf(value));
}

/**
 * Returns the name that is most like a wrong one, or all names if none is.
 *
 * @param {string} wrong
 * @param {string[]} names
 */
function likely(wrong, names) {
  const plain = (/** @type {string} */ name) => name.replace(/_/g, '').toLowerCase();
  const found = names.find((name) => plain(name) === plain(wrong)) || names.find((name) => areAlike(plain(name), plain(wrong)));
  return found ? `it is called ${found}` : `there are ${names.join(', ')}`;
}

/**
 * Reports whether two strings differ by one edit, or one is a suffix of the other.
 *
 * @param {string} a
 * @param {string} b
 */
function areAlike(a, b) {
  if (a.length < b.length) [a, b] = [b, a];
  let i = 0;
  while (i < b.length && a[i] === b[i]) i += 1;
  return a.slice(i + 1) === b.slice(i) || a.slice(i + 1) === b.slice(i + 1) || (b.length > 3 && a.endsWith(b));
}

/**
 * Throws a TypeError for an event that would revoke all opt-outs of a kind. That is an easy
 * mistake, because an empty scope means everything.
 *
 * @param {{events?: Array<{kind?: string | number, scope?: Record<string, string[]>}>}} request
 * @param {protobuf.Enum} kinds
 */
function checkScopes(request, kinds) {
  (request.events || []).forEach(({ kind, scope }, i) => {
    const name = typeof kind === 'number' ? kinds.valuesById[kind] : kind;
    const isEmpty = !Object.values(scope || {}).some((names) => names && names.length > 0);
    if (name && lifting.includes(name) && isEmpty) {
      throw new TypeError(`events[${i}].scope is empty, so that ${name} is about everything: name permissions, purposes or channels, ` +
        'or call writeEvents(request, { everything: true })');
    }
  });
}

module.exports = { checkMessage, checkScopes };
