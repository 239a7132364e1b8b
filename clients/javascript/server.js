// The connections to a server.
'use strict';

// Avoid require for built-in modules, so that bundlers can emit ES modules.
const [{ once }, { readFileSync, statSync }, http, https] = [
  'events', 'fs', 'http', 'https',
].map((name) => process.getBuiltinModule(`node:${name}`));
const { CheckMux } = require('./stream.js');

const maxSockets = 256;
const firstSockets = 8;
const maxHandshakes = 4;
const slowHandshake = 200; // milliseconds after which one stops counting, in case it has stalled
const maxHedges = 8;
const reconnectInterval = 500; // milliseconds, while a server is unavailable
const patienceDuration = 5000; // milliseconds
const fastAnswers = 8; // in a row, which suggest that the servers have recovered

// Limits concurrent checks. Opening a connection takes more CPU time than a check, so a burst that
// opened one per check would time out before reading any response. The limit grows quickly while
// the event loop is idle, and slowly while it is busy. TLS handshakes are so expensive that only a
// few run at a time, whatever the limit.
class Throttle {
  #agent;
  #handshakes = 0;
  #limit = firstSockets;
  #running = new Set();
  #waiting = new Set();
  #timer;

  /**
   * Applies the throttle to an agent, and counts its handshakes.
   * @param {import('node:http').Agent} agent
   */
  watch(agent) {
    this.#agent = agent;
    if (!(agent instanceof https.Agent)) return;

    agent.on('free', () => this.#admit());
    agent.createConnection = (...args) => {
      const socket = https.Agent.prototype.createConnection.apply(agent, args);
      const onEnd = () => {
        clearTimeout(timer);
        socket.off('secureConnect', onEnd).off('close', onEnd);
        this.#handshakes -= 1;
        this.#admit();
      };
      const timer = setTimeout(onEnd, slowHandshake).unref();
      this.#handshakes += 1;
      return socket.on('secureConnect', onEnd).on('close', onEnd);
    };
  }

  #freeSockets() { return Object.values(this.#agent.freeSockets).flat().length; }

  // Calls start once a slot is free. The caller must call leave, even if it gives up earlier.
  enter(start) {
    if (this.#running.size === 0) this.#limit = Math.max(firstSockets, this.#freeSockets());
    this.#waiting.add(start);
    this.#admit();
  }

  leave(start) {
    this.#waiting.delete(start);
    if (this.#running.delete(start)) this.#admit();
  }

  #admit() {
    for (const start of this.#waiting) {
      if (this.#handshakes >= maxHandshakes && this.#freeSockets() === 0) return;
      if (this.#running.size >= this.#limit) break;
      this.#waiting.delete(start);
      this.#running.add(start);
      start();
    }
    if (this.#waiting.size === 0 || this.#timer || this.#limit >= maxSockets) return;
    const before = performance.eventLoopUtilization?.(); // not in every runtime
    this.#timer = setTimeout(() => {
      this.#timer = undefined;
      const idle = performance.eventLoopUtilization?.(before).idle ?? 0; // in milliseconds
      this.#limit = Math.min(maxSockets, this.#limit + 2 + Math.floor(4 * idle));
      this.#admit();
    }, 5);
  }
}

// The memory of slow answers, during which a client with fallbacks doesn't cut attempts short.
// Patience begins with a slow check, and ends after some time or a run of fast answers. If a slow
// check follows such a run within that time, the answers are mixed, like a sidecar's cache hits and
// misses. Then only time ends the patience.
class Patience {
  #until = 0;
  #fastAnswersLeft = 0;
  #isMixed = false;

  get isActive() {
    return (this.#isMixed || this.#fastAnswersLeft > 0) && performance.now() < this.#until;
  }

  /** @param {boolean} isSlow */
  note(isSlow) {
    if (isSlow) {
      const now = performance.now();
      this.#isMixed = now < this.#until && (this.#isMixed || this.#fastAnswersLeft === 0);
      this.#until = now + patienceDuration;
      this.#fastAnswersLeft = fastAnswers;
    } else if (this.#fastAnswersLeft > 0) {
      this.#fastAnswersLeft -= 1;
    }
  }

  end() { this.#until = 0; }
}

// The address of a server, with its token and connections.
class Server {
  isUnavailable = false; // a response on the current connections has said so
  hedgePatience = new Patience(); // while it is active, reads aren't hedged

  #reconnectAt = 0;
  /** @type {Set<Promise<unknown>>} The hedges in flight. */
  #hedges = new Set();
  #url;
  #tokenFile;
  #ca;
  #caState; // version of the CA file that the agents use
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
      throw new TypeError(`the token would be sent unencrypted to ${url}: use https`);
    }
    this.#url = href.replace(/\/$/, '');
    this.#tokenFile = tokenFile;
    this.#ca = protocol === 'https:' ? ca : undefined;
    this.#module = protocol === 'https:' ? https : http;
    this.#options = { keepAlive: true, maxSockets, socketPath, autoSelectFamily: true };
    this.#renewAgents();
  }

  // Creates the agents on first use, and when the CA file changes. Writes have a separate agent, so
  // that hung checks don't block them.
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
    this.#throttle.watch(this.#agents.questions);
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

  // Abandons the connections to an unavailable server, because a load balancer drops it only for
  // new ones. The rate is limited, because all servers may be unavailable.
  #reconnectIfDue() {
    if (performance.now() < this.#reconnectAt) return;

    this.#reconnectAt = performance.now() + reconnectInterval;
    this.isUnavailable = false;
    this.close();
  }

  // Returns the response, or throws after the timeout.
  exchange(path, body, milliseconds, isWrite, signal, mayStream) {
    if (this.isUnavailable) this.#reconnectIfDue();
    if (mayStream) return this.#checks.check(path, body, milliseconds, signal);
    return this.#request(path, body, milliseconds, isWrite, signal);
  }

  /** @type {import('./stream.js').Endpoint['checkOnce']} */
  checkOnce(path, body, milliseconds, signal) {
    return this.#request(path, body, milliseconds, false, signal);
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
    if (this.#tokenFile) headers.Authorization = `Bearer ${readToken(this.#tokenFile)}`;
    return headers;
  }

  // Sends a single HTTP request, and returns the response or throws after the timeout.
  async #request(path, body, milliseconds, isWrite, signal) {
    this.#renewAgents();
    const kind = isWrite ? 'writes' : 'questions';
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
          if (left <= 0) end(); // timed out while queued
          else this.#send(kind, path, body, left, { requests, timers }).then(resolve, reject);
        };
        if (isWrite) start();
        else this.#throttle.enter(start);
      });
    } finally {
      timers.splice(0).forEach(clearTimeout);
      signal?.removeEventListener('abort', abort);
      requests.filter((request) => !request.destroyed).forEach(abandon);
      this.#throttle.leave(start);
    }
  }

  // Sends a hedged request, and returns the first response. The caller cleans up the requests and
  // timers.
  async #send(kind, path, body, milliseconds, { requests, timers }) {
    if (!this.#agents) this.#renewAgents(); // they were closed while the request was queued
    const agent = this.#agents[kind];
    const headers = {
      ...this.#headers(), 'Content-Length': Buffer.byteLength(body),
      'Grpc-Timeout': `${Math.ceil(milliseconds)}m`,
    };
    const began = performance.now();
    // Leave time for the next address if the first is down. Node abandons an address after this
    // timeout, so it scales with the request: a check's value would be too short for a write.
    const autoSelectFamilyAttemptTimeout = Math.max(10, Math.ceil(milliseconds / 4));
    const options = { method: 'POST', headers, autoSelectFamilyAttemptTimeout };
    const send = (by) => {
      requests.push(this.#module.request(this.#url + path, { ...options, agent: by }));
      return readResponse(requests.at(-1).end(body));
    };
    const half = new Promise((resolve) => { timers.push(setTimeout(resolve, milliseconds / 2)); });

    const first = send(agent);
    const second = half.then(async () => {
      const mayHedge = kind === 'writes' || !this.hedgePatience.isActive;
      if (!mayHedge || !requests[0].reusedSocket) return first;

      // An overloaded server is silent too, so only a few reads are hedged at a time.
      while (kind !== 'writes' && this.#hedges.size >= maxHedges) {
        await Promise.race(this.#hedges);
        if (timers.length === 0) return first; // the caller has stopped waiting
      }

      // A firewall may have dropped the idle connection. The first response wins.
      const hedge = send(new agent.constructor({ ...agent.options, keepAlive: false }));
      const ended = hedge.catch(() => {}).then(() => this.#hedges.delete(ended));
      this.#hedges.add(ended);
      const reply = await hedge;
      for (const socket of Object.values(agent.freeSockets).flat()) { // probably dead too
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

// Gives a late request another second, so that its connection can be reused.
function abandon(request) {
  if (!request.socket) {
    request.destroy();
    return;
  }
  request.socket.unref();
  setTimeout(() => request.destroy(), 1000).unref();
}

async function readResponse(request) {
  const sentAt = performance.now();
  request.on('error', () => {}); // the awaits below throw the error
  const [response] = await once(request, 'response');
  const parts = [];
  for await (const part of response) parts.push(part); // fails if the reply is cut off
  if (request.socket) request.socket.usedAt = performance.now();
  const { statusCode: status, headers: { 'retry-after': retryAfter } } = response;
  return { status, retryAfter, sentAt, text: Buffer.concat(parts).toString() };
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

module.exports = { Patience, Server };
