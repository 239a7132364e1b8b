// The connections to a server.
'use strict';

// Without require for these, bundlers can make ES modules.
const [{ once }, { readFileSync, statSync }, http, https] = [
  'events', 'fs', 'http', 'https',
].map((name) => process.getBuiltinModule(`node:${name}`));

// The address of a server, with its token and connections.
class Server {
  #url;
  #tokenFile;
  #ca;
  #caState; // of the file that the agents have
  #options;
  #module;
  #agents;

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
    this.#options = { keepAlive: true, maxSockets: 256, socketPath, autoSelectFamily: true };
    this.#renewAgents();
  }

  // Makes agents for the first connection, and again when the file of ca changes, because
  // authorities are renewed. Questions that hang don't hold up writes.
  #renewAgents() {
    let ca;
    try {
      const { ino, size, mtimeMs } = this.#ca ? statSync(this.#ca) : {};
      const state = `${ino} ${size} ${mtimeMs}`;
      if (this.#agents && state === this.#caState) return;
      ca = this.#ca && readFileSync(this.#ca);
      this.#caState = state;
    } catch (error) {
      if (this.#agents) return; // the file is being replaced
      throw error;
    }
    this.close();
    const { Agent } = this.#module;
    const options = { ...this.#options, ca };
    this.#agents = { questions: new Agent(options), writes: new Agent(options) };
  }

  // Closes the idle connections. The others end with their requests.
  close() {
    for (const agent of Object.values(this.#agents ?? {})) {
      agent.keepAlive = false;
      Object.values(agent.freeSockets).flat().forEach((socket) => socket.destroy());
    }
    this.#agents = undefined;
  }

  // Returns the reply, or throws after some milliseconds.
  async exchange(path, body, milliseconds, isWrite, signal) {
    this.#renewAgents();
    const agent = this.#agents[isWrite ? 'writes' : 'questions'];
    const headers = {
      'Content-Type': 'application/json', 'Content-Length': Buffer.byteLength(body),
      'Grpc-Timeout': `${Math.ceil(milliseconds)}m`,
    };
    if (this.#tokenFile) headers.Authorization = `Bearer ${readToken(this.#tokenFile)}`; // renewed
    const began = performance.now();
    const requests = [];
    // If the first of several addresses is away, the next one still has time. Node gives up an
    // address after this time, so that of a question would be too short for a write.
    const autoSelectFamilyAttemptTimeout = Math.max(10, Math.ceil(milliseconds / 4));
    const options = { method: 'POST', headers, autoSelectFamilyAttemptTimeout };
    const send = (by) => {
      requests.push(this.#module.request(this.#url + path, { ...options, agent: by }));
      return readResponse(requests.at(-1).end(body));
    };
    const timers = [];
    const after = (time) => new Promise((resolve) => { timers.push(setTimeout(resolve, time)); });

    const first = send(agent);
    const second = after(milliseconds / 2).then(async () => {
      if (!requests[0].reusedSocket) return first;
      // A firewall may have forgotten the idle connection. The first reply counts.
      const reply = await send(new agent.constructor({ ...agent.options, keepAlive: false }));
      for (const socket of Object.values(agent.freeSockets).flat()) { // as old as the silent one
        if (!(socket.usedAt > began)) socket.destroy();
      }
      return reply;
    });
    const end = after(milliseconds).then(() => { throw new Error('the time is over'); });
    let abort;
    const aborted = new Promise((_, reject) => { abort = () => reject(signal.reason); });
    if (signal?.aborted) abort();
    signal?.addEventListener('abort', abort);
    try {
      return await Promise.race([end, aborted, second.catch(() => first), first.catch((error) => {
        if (requests.length === 1) throw error;
        return second;
      })]);
    } finally {
      timers.forEach(clearTimeout);
      signal?.removeEventListener('abort', abort);
      requests.filter((request) => !request.destroyed).forEach(abandon);
    }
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

function readToken(path) {
  const token = readFileSync(path, 'utf8').trim();
  if (!/^[!-~]+$/.test(token)) throw new Error(`${path} must contain only the token`);
  return token;
}

module.exports = { Server };
