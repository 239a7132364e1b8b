// Shows a check over gRPC, from the protos alone. For an application, use the package in
// clients/javascript, which also has writes, signals, segments, retries and failover.
'use strict';

const fs = require('node:fs');
const { isIP } = require('node:net');
const path = require('node:path');
const { checkServerIdentity } = require('node:tls');
const { promisify } = require('node:util');
const grpc = require('@grpc/grpc-js');
const protoLoader = require('@grpc/proto-loader');

const TIMEOUT_MS = 10_000;
const LOCAL_ADDRESS = /^(unix:.+|(localhost|127(\.\d+){3}|\[::1\]):\d+)$/i;

/** @type {any} */
const protos = grpc.loadPackageDefinition(
  protoLoader.loadSync('consent/v1/permission_service.proto', {
    includeDirs: [path.join(__dirname, '../../../proto')],
    enums: String,
    longs: Number,
    defaults: true,
  }),
);

/**
 * Returns a client for all requests.
 *
 * @param {string} address host:port or unix:///path of the gRPC API
 * @param {string} [ca] the PEM file with the server's CA; a server on this machine needs none
 * @returns {any}
 */
function connect(address, ca) {
  if (!ca && !LOCAL_ADDRESS.test(address)) {
    throw new Error(`${address} needs TLS: set CONSENTD_CA, or use an address like localhost:7433`);
  }

  // The default backoff would prolong an outage by up to two minutes.
  /** @type {grpc.ChannelOptions} */
  const options = { 'grpc.max_reconnect_backoff_ms': 1000 };

  // grpc-js sends the host as the TLS server name, where Node rejects an IP address. So send a
  // placeholder, and verify the certificate against the address.
  /** @type {grpc.VerifyOptions} */
  const verify = {};
  const host = address.replace(/^\[|\]?:\d+$/g, '');
  if (ca && isIP(host)) {
    options['grpc.ssl_target_name_override'] = 'consentd.invalid';
    verify.checkServerIdentity = (_, certificate) => checkServerIdentity(host, certificate);
  }

  const { createSsl, createInsecure } = grpc.credentials;
  const credentials = ca ? createSsl(fs.readFileSync(ca), null, null, verify) : createInsecure();
  return new protos.consent.v1.PermissionService(address, credentials, options);
}

/**
 * Returns the answer, or throws if there is none. Treat an exception as a denial.
 *
 * @param {any} client
 * @param {grpc.Metadata} headers
 * @param {string} subject
 * @param {string} permission
 * @returns {Promise<{allowed: boolean, reason: string}>}
 */
async function check(client, headers, subject, permission) {
  const request = { subject, permissions: [permission] };
  const options = { deadline: Date.now() + TIMEOUT_MS };
  const sentAt = performance.now();
  const { results, age, stalenessBoundMs } =
    await promisify(client.check).call(client, request, headers, options);

  // A response that was delayed may lack a withdrawal.
  const ageMs = (age ? age.seconds * 1e3 + age.nanos / 1e6 : 0) + performance.now() - sentAt;
  if (stalenessBoundMs > 0 && ageMs >= stalenessBoundMs) {
    throw new Error('the answer is stale: try again');
  }

  const { answer, status } = results[0];
  if (!answer) throw new Error(status?.message ?? 'the response has no answer');
  return { allowed: answer.allowed, reason: answer.reason };
}

/** @returns {Promise<void>} */
async function main() {
  if (process.argv.length !== 4) throw new Error('usage: node check.js ID PERMISSION');
  const [subject, permission] = process.argv.slice(2);
  const { CONSENTD_ADDR, CONSENTD_CA, CONSENTD_TOKEN_FILE } = process.env;

  const headers = new grpc.Metadata();
  if (CONSENTD_TOKEN_FILE) {
    headers.set('authorization', `Bearer ${fs.readFileSync(CONSENTD_TOKEN_FILE, 'utf8').trim()}`);
  }

  const client = connect(CONSENTD_ADDR ?? '127.0.0.1:7433', CONSENTD_CA);
  try {
    console.log(JSON.stringify(await check(client, headers, subject, permission)));
  } finally {
    client.close();
  }
}

main().catch((/** @type {Error & {code?: unknown}} */ error) => {
  console.error(error.message);
  if (error.code === grpc.status.UNAVAILABLE) {
    console.error('Check that the server is ready, and that CONSENTD_ADDR is its gRPC address.');
  }
  process.exitCode = 1;
});
