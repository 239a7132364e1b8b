// Opens the services of consentd from its protos, and reads its errors.
'use strict';

const fs = require('node:fs');
const path = require('node:path');
const { randomBytes } = require('node:crypto');
const grpc = require('@grpc/grpc-js');
const protoLoader = require('@grpc/proto-loader');
const protobuf = require('protobufjs');
const { checkMessage, checkScopes } = require('./request');

const protos = path.join(__dirname, '..', '..', '..', 'proto');
const services = ['consent/v1/permission_service.proto', 'consent/v1/record_service.proto'];

/** @type {any} */
const loaded = grpc.loadPackageDefinition(
  // Names as in the protos, enums by name. Fields that aren't sent have their zero value, which never allows.
  protoLoader.loadSync(services, { includeDirs: [protos], keepCase: true, enums: String, longs: String, defaults: true, oneofs: true }),
);
const contract = loaded.consent.v1;

// Load the types again with protobufjs, to validate requests and decode errors.
const types = new protobuf.Root();
types.resolvePath = (/** @type {string} */ from, /** @type {string} */ file) =>
  file.startsWith('google/protobuf/') ? file : path.join(protos, file); // those come with protobufjs
types.loadSync([...services, 'google/rpc/error_details.proto'], { keepCase: true });
const Status = types.lookupType('google.rpc.Status');
const ErrorInfo = types.lookupType('google.rpc.ErrorInfo');
const BadRequest = types.lookupType('google.rpc.BadRequest');
const EventKind = types.lookupEnum('consent.v1.EventKind');

const options = {
  // Large batches are answered in more than the 4 MiB that are accepted by default.
  'grpc.max_receive_message_length': 32 * 1024 * 1024,
  // Reconnect within a second of a server's recovery. The default backoff reaches two minutes.
  'grpc.max_reconnect_backoff_ms': 1000,
  // Retry transient errors, as during an election. Request ids make writes idempotent.
  'grpc.service_config': JSON.stringify({
    methodConfig: [
      {
        name: [{}],
        retryPolicy: {
          maxAttempts: 5,
          initialBackoff: '0.1s',
          maxBackoff: '1s',
          backoffMultiplier: 2,
          retryableStatusCodes: ['UNAVAILABLE'],
        },
      },
    ],
  }),
};

/**
 * The calls of consentd. Fields have the names of the protos, as occurred_at. A request with a field or value that doesn't exist is refused
 * with a TypeError, before anything is sent.
 *
 * @typedef {object} Consentd
 * @property {(request: object) => Promise<any>} check
 * @property {(request: object) => Promise<any>} batchCheck
 * @property {(request: object) => Promise<any>} explain
 * @property {() => grpc.ClientDuplexStream<object, any>} streamCheck
 * @property {(request: object, options?: {everything?: boolean}) => Promise<any>} writeEvents everything allows events that take back each
 *   opt-out of their kind, because they have no scope
 * @property {() => void} close
 */

// Without TLS, others on the way could read a token and change answers.
const isLocal = /^(unix:|127\.|localhost:|\[::1\])/;

/**
 * Returns the calls of consentd at an address. Unary calls return promises, and give up after ten seconds.
 *
 * @param {string} address as 127.0.0.1:7433 or unix:///run/consentd.sock
 * @param {{ca?: string, tokenFile?: string}} [files] the certificate that the server's is signed by, which turns on TLS, and the caller's
 *   token. By default they are the files that CONSENTD_CA and CONSENTD_TOKEN_FILE name.
 * @returns {Consentd}
 */
function connect(address, { ca = process.env.CONSENTD_CA, tokenFile = process.env.CONSENTD_TOKEN_FILE } = {}) {
  if (tokenFile && !ca && !isLocal.test(address)) throw new TypeError(`the token is only safe with TLS on the way to ${address}: give the ca`);
  const credentials = ca ? grpc.credentials.createSsl(fs.readFileSync(ca)) : grpc.credentials.createInsecure();
  const metadata = new grpc.Metadata();
  if (tokenFile) metadata.set('authorization', `Bearer ${fs.readFileSync(tokenFile, 'utf8').trim()}`);
  const permissions = new contract.PermissionService(address, credentials, options);
  const records = new contract.RecordService(address, credentials, options);
  /** @type {(client: any, method: string) => (request: object) => Promise<any>} */
  const unary = (client, method) => (request) =>
    new Promise((resolve, reject) => {
      checkMessage(types.lookupType(`consent.v1.${method}Request`), request);
      /** @type {(error: Error | null, response: any) => void} */
      const done = (error, response) => (error ? reject(error) : resolve(response));
      client[method](request, metadata, { deadline: Date.now() + 10_000 }, done);
    });
  const writeEvents = unary(records, 'WriteEvents');
  /** @type {(method: string) => (request: object) => Promise<any>} */
  const considered = (method) => async (request) => checkConsidered(request, await unary(permissions, method)(request));
  return {
    check: considered('Check'),
    batchCheck: considered('BatchCheck'),
    explain: considered('Explain'),
    streamCheck: () => checked(permissions.StreamCheck(metadata, { deadline: Date.now() + 10_000 }), 'StreamCheckRequest'),
    writeEvents: async (request, { everything = false } = {}) => {
      checkMessage(types.lookupType('consent.v1.WriteEventsRequest'), request);
      if (!everything) checkScopes(request, EventKind);
      return writeEvents(request);
    },
    close: () => {
      permissions.close();
      records.close();
    },
  };
}

/**
 * Returns the response, or throws if the server ignored aliases or signals, which may carry an
 * opt-out. Servers of the first release do that.
 *
 * @param {any} question
 * @param {any} response
 */
function checkConsidered(question, response) {
  if (response.items) {
    response.items.forEach((/** @type {any} */ item, /** @type {number} */ i) => item.status || checkConsidered(question.questions[i], item));
    return response;
  }
  const signals = question.signals || {};
  const sent = [(question.also_known_as || []).length, ...['tc_string', 'gpp', 'gpc'].map((name) => Boolean(signals[name]))];
  const { also_known_as: ids = 0, tc_string: tc = false, gpp = false, gpc = false } = response.considered || {};
  if ([ids, tc, gpp, gpc].some((value, i) => value !== sent[i])) {
    throw new Error('the server ignored also_known_as or signals, and maybe an opt-out in them: upgrade it');
  }
  return response;
}

/**
 * Returns a stream that validates each message against a type.
 *
 * @param {any} stream
 * @param {string} type
 */
function checked(stream, type) {
  const write = stream.write.bind(stream);
  stream.write = (/** @type {object} */ message, /** @type {any[]} */ ...more) => {
    checkMessage(types.lookupType(`consent.v1.${type}`), message);
    const { also_known_as: ids, signals } = /** @type {any} */ (message).check || {};
    if (ids || signals) throw new TypeError('also_known_as and signals in a stream: call check, which compares what was considered');
    return write(message, ...more);
  };
  return stream;
}

/**
 * Returns a failed call's reason and invalid fields, from the google.rpc.Status in the
 * grpc-status-details-bin trailer.
 *
 * @param {Partial<grpc.ServiceError>} error
 * @returns {{code: string, message: string, reason: string, domain: string, fields: string[]}}
 */
function explainError(error) {
  const [encoded] = error.metadata ? error.metadata.get('grpc-status-details-bin') : [];
  const code = grpc.status[error.code ?? grpc.status.UNKNOWN];
  const explained = { code, message: error.details || '', reason: '', domain: '', fields: [] };
  /** @type {any} */
  const status = encoded ? Status.decode(/** @type {Buffer} */ (encoded)) : { details: [] };
  for (const detail of status.details) {
    const type = detail.type_url.split('/').pop();
    if (type === 'google.rpc.ErrorInfo') {
      /** @type {any} */
      const info = ErrorInfo.decode(detail.value);
      explained.reason = info.reason;
      explained.domain = info.domain;
    } else if (type === 'google.rpc.BadRequest') {
      /** @type {any} */
      const bad = BadRequest.decode(detail.value);
      explained.fields = bad.field_violations.map((/** @type {{field: string}} */ violation) => violation.field);
    }
  }
  return explained;
}

/**
 * Returns a UUIDv7. Retries with the same request id are idempotent.
 *
 * @returns {string}
 */
function requestId() {
  const bytes = randomBytes(16);
  bytes.writeUIntBE(Date.now(), 0, 6);
  bytes[6] = (bytes[6] & 0x0f) | 0x70;
  bytes[8] = (bytes[8] & 0x3f) | 0x80;
  return bytes.toString('hex').replace(/^(.{8})(.{4})(.{4})(.{4})(.{12})$/, '$1-$2-$3-$4-$5');
}

/**
 * Returns a google.protobuf.Timestamp. Its nanoseconds count forwards, also before 1970.
 *
 * @param {Date} date
 * @returns {{seconds: number, nanos: number}}
 */
function timestamp(date) {
  const milliseconds = date.getTime();
  if (Number.isNaN(milliseconds)) {
    throw new TypeError('the date is invalid');
  }
  const seconds = Math.floor(milliseconds / 1000);
  return { seconds, nanos: (milliseconds - seconds * 1000) * 1e6 };
}

module.exports = { checkConsidered, connect, explainError, requestId, timestamp };
