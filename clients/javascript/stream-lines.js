// The format of the lines of /v1/checks:stream.
'use strict';

const { parse } = require('./replies.js');

const maxLineLength = 16 << 20;

/**
 * @typedef {object} Response
 * @property {number} status the HTTP status
 * @property {string} [retryAfter] in seconds
 * @property {number} [sentAt] the time of the request, by performance.now
 * @property {string} [text]
 * @property {object} [message] the parsed body, instead of text
 *
 * @typedef {{id: number, response: Response}} StreamAnswer
 */

// These are parts of patterns for JSON.
const plain = String.raw`[ !#-\[\]-~]*`; // the content of a string in ASCII without escapes
const flag = '(?:true|false|null)';
const integer = String.raw`(?:0|[1-9]\d{0,8})`;
/** @param {string} element */
const list = (element) => String.raw`\[(?:${element}(?:,${element})*)?\]`;

// These match the parts of an answer that a server usually writes, and no repeated field.
const usualStart = /{"correlation_id":"(\d+)","check":{"results":\[/y;
const usualResult = new RegExp(
  `{"permission":"(${plain})","answer":{"allowed":(true|false),"decision":"(\\w+)",` +
  `"reason":"(\\w+)","basis":"\\w+","obligations":(${list('"\\w+"')}),` +
  `(?:"next_change":"${plain}",)?(?:"cache_for":"${plain}",)?` +
  `"allowed_vendors":(${list(integer)}),` +
  `(?:"may_ask_from":"${plain}",)?"ignored_signals":(${list('"\\w+"')})`, 'y');
const usualEnd = new RegExp(
  `],"revision":"(${plain})","policy_version":"\\d+","age":"(${plain})",` +
  `(?:"considered":({[^{}]*}),)?"staleness_bound_ms":(${integer})`, 'y');

// A newer server may append fields to a message: scalars, messages of scalars, and lists of both.
// This is a separate pattern, because its copies in the others would take 50 ms to compile.
const anyString = String.raw`"(?:[^"\\\x00-\x1f]|\\["\\/bfnrt]|\\u[\da-fA-F]{4})*"`;
const scalar = String.raw`(?:${anyString}|${flag}|-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?)`;
/** @param {string} element It appears once in the result, which keeps nested patterns short. */
const elements = (element) => String.raw`(?:${element}(?:,(?![\]}])|(?=[\]}])))*`;
/** @param {string} value */
const oneOrList = (value) => String.raw`(?:${value}|\[${elements(value)}\])`;
const flatMessage = `{${elements(`"[\\w/.-]*":${oneOrList(scalar)}`)}}`;
const newField = new RegExp(`,"(\\w+)":${oneOrList(`(?:${scalar}|${flatMessage})`)}`, 'y');

// The fields that the client reads in each message. They must never be skipped.
const answerFields = [
  'allowed', 'decision', 'reason', 'obligations', 'allowed_vendors', 'ignored_signals'];
const resultFields = ['permission', 'answer', 'status'];
const checkFields = ['results', 'revision', 'age', 'considered', 'staleness_bound_ms'];
const envelopeFields = ['correlation_id', 'check', 'status', 'also'];

/**
 * Returns whether the server can decode a check. Any other check would end the stream.
 * @param {Record<string, any>} check a CheckRequest
 */
function isDecodable({ subject, permissions, also_known_as, signals, similar_goods, tenant }) {
  const { tc_string, gpp, gpp_sid, gpc, vendors } = signals;
  return isText(subject) && isListOf(isText, permissions) && isListOf(isText, also_known_as) &&
    typeof similar_goods === 'boolean' && isText(tenant) &&
    isText(tc_string ?? '') && isText(gpp ?? '') && typeof (gpc ?? false) === 'boolean' &&
    isListOf(isInt32, gpp_sid ?? []) && isListOf(isUint32, vendors ?? []);
}

/**
 * Is like isDecodable, for a list.
 * @param {Record<string, any>} segment a Segment
 * @param {unknown[]} ids
 */
function isDecodableList({ permission, similar_goods, tenant }, ids) {
  return isText(permission) && typeof similar_goods === 'boolean' && isText(tenant) &&
    isListOf(isText, ids);
}

/** @param {unknown} value An id may be an object, such as a MongoDB ObjectId. */
function isText(value) {
  const text = typeof value === 'object' ? JSON.parse(JSON.stringify(value) ?? 'null') : value;
  return typeof text === 'string' && text.isWellFormed();
}

/** @param {any} value */
const isInt32 = (value) => typeof value === 'number' && value === (value | 0);
/** @param {any} value */
const isUint32 = (value) => typeof value === 'number' && value === value >>> 0;

/**
 * @param {(element: unknown) => boolean} isElement
 * @param {unknown} value
 */
function isListOf(isElement, value) {
  // Array.every would skip the holes of a sparse array, which JSON has as null.
  return Array.isArray(value) && value.findIndex((element) => !isElement(element)) < 0;
}

/**
 * Joins the two lines of a request to /v1/segments into a CandidateList.
 * @param {string} lines
 * @param {number} milliseconds the timeout
 */
function encodeList(lines, milliseconds) {
  return lines.replace('}\n{', `,"timeout_ms":${Math.max(1, Math.ceil(milliseconds))},`);
}

/** Splits chunks of text into lines. */
class LineDecoder {
  #rest = '';

  /**
   * Returns the lines that a part completes. It throws for a line that is too long.
   * @param {string} part
   * @returns {string[]}
   */
  push(part) {
    const lines = part.split('\n');
    lines[0] = this.#rest + lines[0];
    if (lines[0].length > maxLineLength) throw new RangeError('a line is too long');

    this.#rest = lines.pop();
    return lines;
  }
}

/**
 * Returns the answers in a line. It throws for any other line, such as the final status.
 * @param {string} line
 * @returns {StreamAnswer[]}
 */
function parseAnswers(line) {
  const usual = new UsualLine(line).answers();
  if (usual) return usual;

  const { result } = parse(line);
  return [result, ...result.also].map(
    (answer) => ({ id: Number(answer.correlation_id), response: responseOf(answer) }));
}

/** Reads a line of the usual form faster than JSON.parse, without the fields that nobody uses. */
class UsualLine {
  #line;
  #at = 0;

  /** @param {string} line */
  constructor(line) { this.#line = line; }

  /** @returns {StreamAnswer[] | undefined} nothing for an unusual line */
  answers() {
    const first = this.#skip('{"result":') && this.#answer();
    if (!first) return undefined;

    // The first answer has the others in its field "also".
    const answers = [first];
    while (!this.#skip(']')) {
      const next = (answers.length === 1 || this.#skip(',')) && this.#answer();
      if (!next || !this.#skip(']') || !this.#skipRest(envelopeFields)) return undefined;
      answers.push(next);
    }

    const isComplete = this.#skipRest(envelopeFields) && this.#skip('}');
    return isComplete && this.#at === this.#line.length ? answers : undefined;
  }

  /** @returns {StreamAnswer | undefined} */
  #answer() {
    const start = this.#match(usualStart);
    if (!start) return undefined;

    const results = [];
    do {
      const found = this.#match(usualResult);
      const isComplete = found && this.#skipRest(answerFields) && this.#skipRest(resultFields);
      if (!isComplete) return undefined;

      const answer = {
        allowed: found[2] === 'true', decision: found[3], reason: found[4],
        obligations: parseList(found[5]), allowed_vendors: parseList(found[6]),
        ignored_signals: parseList(found[7]),
      };
      results.push({ permission: found[1], answer });
    } while (this.#skip(','));

    const end = this.#match(usualEnd);
    if (!end || !this.#skipRest(checkFields) || !this.#skip(',"also":[')) return undefined;

    const message = {
      results, revision: end[1], age: end[2], considered: end[3] && parse(end[3]),
      staleness_bound_ms: Number(end[4]),
    };
    return { id: Number(start[1]), response: { status: 200, sentAt: 0, message } };
  }

  /**
   * Skips the unknown fields at the end of a message, and its closing brace.
   * @param {string[]} known
   */
  #skipRest(known) {
    while (this.#line[this.#at] !== '}') {
      const field = this.#match(newField);
      if (!field || known.includes(field[1])) return false;
    }
    this.#at += 1;
    return true;
  }

  /** @param {string} text */
  #skip(text) {
    const isNext = this.#line.startsWith(text, this.#at);
    if (isNext) this.#at += text.length;
    return isNext;
  }

  /** @param {RegExp} pattern a sticky pattern */
  #match(pattern) {
    pattern.lastIndex = this.#at;
    const found = pattern.exec(this.#line);
    if (found) this.#at = pattern.lastIndex;
    return found;
  }
}

/** @param {string} text */
function parseList(text) { return text === '[]' ? [] : JSON.parse(text); }

// The HTTP statuses of the gRPC codes that lead to a retry or a failover.
const httpStatuses = { 4: 504, 7: 403, 8: 429, 14: 503, 16: 401 };

/**
 * Returns an answer on a stream as the response to a single request.
 * @param {{check?: object, list?: object,
 *   status?: {code: number, details: {reason?: string}[]}}} answer
 * @returns {Response}
 */
function responseOf({ check, list, status }) {
  if (Array.isArray(check?.results) && !status) return { status: 200, message: check };
  if (list && !status) return { status: 200, message: list };

  const isBusy = status.code === 14 || status.details.some(({ reason }) => reason === 'OVERLOADED');
  return {
    status: httpStatuses[status.code] ?? 400,
    retryAfter: isBusy ? '1' : undefined,
    text: JSON.stringify(status),
  };
}

module.exports = {
  LineDecoder, UsualLine, encodeList, isDecodable, isDecodableList, parseAnswers,
};
