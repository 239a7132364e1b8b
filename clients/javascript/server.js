// The connections to a server.
'use strict';

// Without require for these, bundlers can make ES modules.
const [{ once }, { readFileSync, statSync }, http, https] = [
  'events', 'fs', 'http', 'https',
].map((name) => process.getBuiltinModule(`node:${name}`));
const { CheckMux } = require('./stream.js');

const maxSockets = 256;
const firstSockets = 8;

// Lets questions take turns on the connections. A new connection takes more processor time than a
// question, so a burst that opened one for each would time out before it read a reply. The limit
// grows fast while the process waits for the server, and slowly while the process is busy.
class Throttle {
  #limit = firstSockets;
  #running = new Set();
  #waiting = new Set();
  #timer;

  // Calls start when it is its turn. The caller has to call leave, also if it gives up before.
  enter(start, agent) {
    if (this.#running.size === 0) {
      this.#limit = Math.max(firstSockets, Object.values(agent.freeSockets).flat().length);
    }
    this.#waiting.add(start);
    this.#admit();
  }

  leave(start) {
    this.#waiting.delete(start);
    if (this.#running.delete(start)) this.#admit();
  }

  #admit() {
    for (const start of this.#waiting) {
      if (this.#running.size >= this.#limit) break;
      this.#waiting.delete(start);
      this.#running.add(start);
      start();
    }
    if (this.#waiting.size === 0 || this.#timer || this.#limit >= maxSockets) return;
    const before = performance.eventLoopUtilization();
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      const { idle } = performance.eventLoopUtilization(before); // in milliseconds
      this.#limit = Math.min(maxSockets, this.#limit + 2 + Math.floor(4 * idle));
      this.#admit();
    }, 5);
  }
}

// The address of a server, with its token and connections.
class Server {
  #url;
  #tokenFile;
  #ca;
  #caState; // of the file that the agents have
  #options;
  #module;
  #agents;
  #throttle = new Throttle();
  #checks = new CheckMux(this);

  constructor(url, { tokenFile, ca }) {
    const socketPath = /^unix:\/\/(\/.+)$/s.exec(url)?.[1];
    const { protocol, hostname, href } = new URL(socketPath ? 'http://localhost' : url);
    if (!['http:', 'https:'].includes(protocol)) {
      throw new TypeError(`${url} is no URL such as http://127.0.0.1:7436`);
    }
    const isLocal = /^(localhost|127\.\d+\.\d+\.\d+|\[::1\])$/.test(hostname);
    if (tokenFile && protocol === 'http:' && !isLocal) {
      throw new TypeError(`others could read the token on its way to ${url}: use https`);
    }
    this.#url = href.replace(/\/$/, '');
    this.#tokenFile = tokenFile;
    this.#ca = protocol === 'https:' ? ca : undefined;
    this.#module = protocol === 'https:' ? https : http;
    this.#options = { keepAlive: true, maxSockets, socketPath, autoSelectFamily: true };
    this.#renewAgents();
  }

  // Makes agents for the first connection, and again when the file of ca changes, because
  // authorities are renewed. Questions that hang don't hold up writes.
  #renewAgents() {
    let ca;
    try {
      const state = versionOf(this.#ca);
      if (this.#agents && state === this.#caState) return;
      ca = this.#ca && readFileSync(this.#ca);
      this.#caState = state;
    } catch (error) {
      if (this.#agents) return; // the file is being replaced
      throw error;
    }
    this.#closeAgents();
    const { Agent } = this.#module;
    const options = { ...this.#options, ca };
    this.#agents = { questions: new Agent(options), writes: new Agent(options) };
  }

  // Closes the idle connections. The others end with their requests.
  close() {
    this.#checks.close();
    this.#closeAgents();
  }

  #closeAgents() {
    for (const agent of Object.values(this.#agents ?? {})) {
      agent.keepAlive = false;
      Object.values(agent.freeSockets).flat().forEach((socket) => socket.destroy());
    }
    this.#agents = undefined;
  }

  // Returns the reply, or throws after some milliseconds.
  exchange(path, body, milliseconds, isWrite, signal) {
    if (path === '/v1/check') return this.#checks.check(body, milliseconds, signal);
    return this.#request(path, body, milliseconds, isWrite, signal);
  }

  /** @type {import('./stream.js').Endpoint['checkOnce']} */
  checkOnce(body, milliseconds, signal) {
    return this.#request('/v1/check', body, milliseconds, false, signal);
  }

  /** @type {import('./stream.js').Endpoint['openStream']} */
  openStream() {
    this.#renewAgents();
    const agent = new this.#module.Agent(this.#agents.questions.options);
    const headers = { ...this.#headers(), 'Consentd-Ping': 'true' };
    const options = { method: 'POST', headers, agent };
    return this.#module.request(`${this.#url}/v1/checks:stream`, options);
  }

  /** @type {import('./stream.js').Endpoint['credentialsVersion']} */
  credentialsVersion() { return versionOf(this.#tokenFile) + versionOf(this.#ca); }

  /** @returns {Record<string, string>} */
  #headers() {
    const headers = { 'Content-Type': 'application/json' };
    if (this.#tokenFile) headers.Authorization = `Bearer ${readToken(this.#tokenFile)}`; // renewed
    return headers;
  }

  // Returns the reply to a request of its own, or throws after some milliseconds.
  async #request(path, body, milliseconds, isWrite, signal) {
    this.#renewAgents();
    const agent = this.#agents[isWrite ? 'writes' : 'questions'];
    const deadline = performance.now() + milliseconds;
    const requests = [];
    const timers = [];
    let start;
    let abort;
    try {
      return await new Promise((resolve, reject) => {
        const end = () => reject(new Error('the time is over'));
        timers.push(setTimeout(end, Math.ceil(milliseconds))); // Node would round down
        abort = () => reject(signal.reason);
        signal?.throwIfAborted();
        signal?.addEventListener('abort', abort);
        start = () => {
          const left = deadline - performance.now();
          if (left <= 0) end(); // in the queue
          else this.#send(agent, path, body, left, { requests, timers }).then(resolve, reject);
        };
        if (isWrite) start();
        else this.#throttle.enter(start, agent);
      });
    } finally {
      timers.forEach(clearTimeout);
      signal?.removeEventListener('abort', abort);
      requests.filter((request) => !request.destroyed).forEach(abandon);
      this.#throttle.leave(start);
    }
  }

  // Returns the first reply. The caller ends the requests and timers that it adds to the lists.
  async #send(agent, path, body, milliseconds, { requests, timers }) {
    const headers = {
      ...this.#headers(), 'Content-Length': Buffer.byteLength(body),
      'Grpc-Timeout': `${Math.ceil(milliseconds)}m`,
    };
    const began = performance.now();
    // If the first of several addresses is away, the next one still has time. Node gives up an
    // address after this time, so that of a question would be too short for a write.
    const autoSelectFamilyAttemptTimeout = Math.max(10, Math.ceil(milliseconds / 4));
    const options = { method: 'POST', headers, autoSelectFamilyAttemptTimeout };
    const send = (by) => {
      requests.push(this.#module.request(this.#url + path, { ...options, agent: by }));
      return readResponse(requests.at(-1).end(body));
    };
    const half = new Promise((resolve) => { timers.push(setTimeout(resolve, milliseconds / 2)); });

    const first = send(agent);
    const second = half.then(async () => {
      if (!requests[0].reusedSocket) return first;
      // A firewall may have forgotten the idle connection. The first reply counts.
      const reply = await send(new agent.constructor({ ...agent.options, keepAlive: false }));
      for (const socket of Object.values(agent.freeSockets).flat()) { // as old as the silent one
        if (!(socket.usedAt > began)) socket.destroy();
      }
      return reply;
    });
    return Promise.race([second.catch(() => first), first.catch((error) => {
      if (requests.length === 1) throw error;
      return second;
    })]);
  }
}

// Gives a request that is late another second, so that its connection stays for the next one.
function abandon(request) {
  if (!request.socket) {
    request.destroy();
    return;
  }
  request.socket.unref();
  setTimeout(() => request.destroy(), 1000).unref();
}

async function readResponse(request) {
  request.on('error', () => {}); // what follows throws it
  const [response] = await once(request, 'response');
  const parts = [];
  for await (const part of response) parts.push(part); // fails if the reply is cut off
  if (request.socket) request.socket.usedAt = performance.now();
  const { statusCode: status, headers: { 'retry-after': retryAfter } } = response;
  return { status, retryAfter, text: Buffer.concat(parts).toString() };
}

/**
 * Returns a string that changes when an optional file is written or replaced.
 * @param {string | undefined} path
 */
function versionOf(path) {
  if (!path) return '';
  try {
    const { ino, size, ctimeMs } = statSync(path);
    return `${ino} ${size} ${ctimeMs};`;
  } catch {
    return 'missing;'; // reading the file reports the cause
  }
}

function readToken(path) {
  const token = readFileSync(path, 'utf8').trim();
  if (!/^[!-~]+$/.test(token)) throw new Error(`${path} must contain only the token`);
  return token;
}

module.exports = { Server };
