// Tests promises, connections and modules, which the cross-language cases don't cover.
'use strict';

const assert = require('node:assert/strict');
const { execFile } = require('node:child_process');
const dns = require('node:dns');
const { once } = require('node:events');
const { mkdtempSync, readFileSync, rmSync, writeFileSync } = require('node:fs');
const { Agent, createServer } = require('node:http');
const { tmpdir } = require('node:os');
const { join } = require('node:path');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const { promisify } = require('node:util');
const { runInNewContext } = require('node:vm');
const client = require('./consentd.js');
const { Server } = require('./server.js');

const execute = promisify(execFile);

const yes = { allowed: true, decision: 'DECISION_ALLOW', reason: 'REASON_CONSENT' };
const allow = ({ permissions }) => (
  { results: permissions.map((permission) => ({ permission, answer: yes })) });

// Starts a server that responds with the result of replyTo.
async function serve(t, replyTo) {
  const server = createServer(async (request, response) => {
    let text = '';
    for await (const part of request) text += part;
    response.end(JSON.stringify(await replyTo(JSON.parse(text), request)));
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => server.close().closeAllConnections());
  return { server, url: `http://127.0.0.1:${server.address().port}` };
}

test('a URL can point to a Unix socket', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'consentd-'));
  const path = join(folder, 'a ?#%20socket');
  const server = createServer((_, response) => {
    response.end(JSON.stringify(allow({ permissions: ['news'] })));
  }).listen(path);
  await once(server, 'listening');
  t.after(() => {
    server.close().closeAllConnections();
    rmSync(folder, { recursive: true });
  });
  assert.equal(await new client.Consentd(`unix://${path}`).allowed('anna', 'news'), true);
  for (const url of ['unix://', 'unix:///', 'unix://run/http.sock', 'unix:/run/http.sock']) {
    assert.throws(() => new client.Consentd(url), /no URL such as/, url);
  }
});

test('vendors may be any collection', async (t) => {
  const sent = [];
  const { url } = await serve(t, ({ permissions: [permission], signals }) => {
    sent.push(signals);
    return {
      results: [{ permission, answer: { ...yes, allowed_vendors: signals.vendors } }],
      considered: { vendors: signals.vendors.length },
    };
  });
  const consentd = new client.Consentd(url);
  const earlier = await consentd.allowedVendors('anna', 'ads', { signals: { vendors: [7, 8] } });

  for (const vendors of [new Set([7, 8]), Uint32Array.of(7, 8), earlier]) {
    const signals = { vendors, gpp_sid: new Set([2]) };
    assert.deepEqual(await consentd.allowedVendors('anna', 'ads', { signals }), [7, 8]);
    assert.deepEqual(sent.at(-1), { vendors: [7, 8], gpp_sid: [2] });
  }

  const once = { signals: { vendors: [7, 8].values() } };
  await assert.rejects(async () => consentd.allowedVendors('anna', 'ads', once), /pass an array/);

  // A string must not be split into the vendors 7, 5 and 5.
  await assert.rejects(consentd.allowedVendors('anna', 'ads', { signals: { vendors: '755' } }));
  assert.deepEqual(sent.at(-1), { vendors: '755' });
});

test('options must be plain objects, so that no opt-out signal is lost', async (t) => {
  let asked = 0;
  const { url } = await serve(t, (question) => {
    asked += 1;
    return question.events
      ? { revision: 'AQAAAAAAAAABAAAAAAAAAAI', effects: ['EFFECT_APPLIED'] } : allow(question);
  });
  const consentd = new client.Consentd(url);
  class Signals { get gpc() { return true; } }
  const fields = { terms: { expires_at: '2030-01-01T00:00:00Z' } };
  const calls = {
    question: (value) => consentd.allowed('anna', 'news', value),
    signals: (signals) => consentd.allowed('anna', 'news', { signals }),
    segment: (value) => consentd.segment('news', ['anna'], value).next(),
    details: (value) => consentd.record('anna', 'granted', 'news', value),
    evidence: (evidence) => consentd.record('anna', 'granted', 'news', { evidence }),
    terms: (terms) => consentd.record('anna', 'granted', 'news', { terms }),
    client: async (value) => new client.Consentd(url, value),
  };
  for (const [name, call] of Object.entries(calls)) {
    await assert.rejects(call((async () => fields)()), /is a promise: await it/, name);
    const others = name === 'terms' ? [] : [[], 1, true]; // the server rejects these terms
    for (const value of [
      new Map([['gpc', true]]), new Set(['gpc']), new Signals(), Object.create({ gpc: true }),
      Object.create(Object.create(null, { gpc: { value: true } })), () => fields, ...others,
    ]) {
      await assert.rejects(call(value), TypeError, `${name}: ${value?.constructor?.name}`);
    }
  }
  assert.equal(asked, 0);
  for (const empty of [{}, Object.create(null), runInNewContext('({})')]) {
    assert.equal(await consentd.allowed('anna', 'news', empty), true);
    assert.equal(await consentd.allowed('anna', 'news', { signals: empty }), true);
    await consentd.record('anna', 'granted', 'news', empty);
  }
  await consentd.record('anna', 'granted', 'news', { occurred_at: new Date(), ...fields });
});

test('an unawaited answer is reported', async (t) => {
  const { url } = await serve(t, allow);
  const reported = [];
  const consentd = new client.Consentd(url, {
    onError: ({ message }) => reported.push(message.match(/(\w+)\(\) was ignored: await it$/)[1]),
  });
  const ask = () => consentd.allowed('anna', 'news');

  await ask();
  await Promise.all([ask(), consentd.check('anna', 'news')]);
  await ask().catch(() => false);
  await ask().finally(() => {});
  await (async () => ask())();
  const later = ask();
  await sleep(100); // simulates other work before the await
  assert.equal(await later, true);
  assert.equal(reported.length, 0);

  if (!ask()) assert.fail();
  if (!ask().catch(() => false)) assert.fail();
  if (!ask().finally(() => {}).catch(() => false)) assert.fail();
  assert.equal(['anna', 'ben'].filter(ask).length, 2);
  consentd.check('anna', 'news');
  consentd.checkAll('anna', ['news']);
  consentd.answer('anna', 'news');
  consentd.answers('anna', ['news']);
  while (reported.length < 9) await sleep(10);
  assert.deepEqual(reported.sort(), [
    ...Array(5).fill('allowed'), 'answer', 'answers', 'check', 'checkAll']);
});

test('an unawaited answer is reported at process exit', async (t) => {
  const { url } = await serve(t, allow);
  const ask = `const { Consentd } = require('./consentd.js');
    const answer = new Consentd('${url}').allowed('anna', 'news');`;
  for (const [end, isReported] of [
    ['process.exit()', true], ['', true], ['answer.then(() => process.exit())', false],
  ]) {
    const { stderr } = await execute(process.execPath, ['-e', `${ask} ${end}`], { cwd: __dirname });
    assert.equal(stderr.includes('the answer of allowed() was ignored'), isReported, end);
  }
});

test('an unawaited withdrawal is reported, even at process exit', async (t) => {
  const { url } = await serve(t, () => (
    { revision: 'AQAAAAAAAAABAAAAAAAAAAI', effects: ['EFFECT_APPLIED'] }));
  const withdraw = `const { Consentd } = require('./consentd.js');
    const write = new Consentd('${url}').withdraw('anna', 'news');`;
  for (const [end, isReported] of [
    ['process.exit()', true], ['', true], ['write.catch(console.error)', false],
    ['write.then(() => process.exit())', false],
  ]) {
    const { stderr } = await execute(
      process.execPath, ['-e', `${withdraw} ${end}`], { cwd: __dirname });
    assert.equal(stderr.includes("withdraw() isn't awaited"), isReported, end);
  }
});

test('an AbortSignal cancels a pending check', async (t) => {
  const { url } = await serve(t, () => new Promise(() => {}));
  const consentd = new client.Consentd(url, { onError() {} });
  const signal = AbortSignal.timeout(50);
  assert.equal(await consentd.allowed('anna', 'news', { signal }), false);
  await assert.rejects(consentd.check('anna', 'news', { signal }), { name: 'TimeoutError' });
  await assert.rejects(consentd.segment('news', ['anna'], { signal }).next(), signal.reason);
});

test('the result of checkAll converts to a JSON string', async (t) => {
  const { url } = await serve(t, allow);
  const answers = await new client.Consentd(url).checkAll('anna', ['news']);
  assert.equal(`${answers}`, '{"news":true}');
});

test('the README snippet for edge functions needs only fetch', async (t) => {
  const { url } = await serve(t, ({ subject, permissions }) => (
    subject ? allow({ permissions }) : { code: 3, message: 'no subject' }));
  const readme = readFileSync(join(__dirname, 'README.md'), 'utf8');
  const [, lines] = /## Edge functions.*?```javascript\n(.*?)```/s.exec(readme);
  const allowed = (address) => runInNewContext(`${lines}; allowed`, {
    fetch, CONSENTD_URL: address, CONSENTD_TOKEN: 'cd_example',
    AbortSignal: { timeout: () => AbortSignal.timeout(60_000) }, // the machine may be busy
  });
  assert.equal(await allowed(url)('anna', 'news'), true);
  assert.equal(await allowed(url)(undefined, 'news'), false);
  assert.equal(await allowed('http://127.0.0.1:1')('anna', 'news'), false);
});

test('the timeout applies when a DNS lookup hangs', async (t) => {
  t.mock.method(dns, 'lookup', () => {}); // never calls back
  const consentd = new client.Consentd('http://consentd.internal', { timeout: 200, onError() {} });
  const began = performance.now();
  assert.equal(await consentd.allowed('anna', 'news'), false);
  assert.ok(performance.now() - began < 3000);
});

test('a withdrawal has a longer connect timeout than a check', async (t) => {
  const { url } = await serve(t, () => ({ revision: 'AQ', effects: ['EFFECT_APPLIED'] }));
  t.mock.method(dns, 'lookup', (_, __, done) => setImmediate(() => {
    done(null, ['127.0.0.1', '127.0.0.2'].map((address) => ({ address, family: 4 })));
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100); // the connection is slow
  }));
  const consentd = new client.Consentd(
    url.replace('127.0.0.1', 'consentd.internal'), { timeout: 200, writeTimeout: 20_000 });
  await consentd.withdraw('anna', 'news');
});

const form = { reference: 'forms/1', source: 'settings', method: 'app', submittedAt: new Date() };

test('arguments of the wrong type send nothing', async (t) => {
  const exchange = t.mock.method(Server.prototype, 'exchange', () => assert.fail());
  const consentd = new client.Consentd('http://127.0.0.1');
  for (const args of [
    [{ id: 42 }, { ads: true }, form],
    ['anna', new Map([['ads', false]]), form],
    ['anna', Promise.resolve({ ads: false }), form],
    ['anna', { ads: undefined }, form],
    ['anna', { ads: true }],
    ['anna', { ads: true }, { ...form, submittedAt: new Date(NaN) }],
    ['anna', { ads: true }, { ...form, submittedAt: Date.now() }],
  ]) {
    await assert.rejects(
      consentd.recordForm(...args),
      { name: 'FormError', reason: 'INVALID_ARGUMENT', optOutsRecorded: false, mustRetry: true });
  }
  await assert.rejects(consentd.record('anna', undefined, 'news'), /kind must be a text/);
  assert.equal(exchange.mock.callCount(), 0);
});

test('close waits for a form', async (t) => {
  let isRecorded = false;
  t.mock.method(Server.prototype, 'exchange', async () => {
    await sleep(0);
    isRecorded = true;
    return { status: 200, text: '{"revision": "AQ", "is_final": true}' };
  });
  const consentd = new client.Consentd('http://127.0.0.1');
  const recorded = consentd.recordForm('anna', { ads: false }, form);
  await consentd.close();
  assert.ok(isRecorded);
  await recorded;
});

test('names from requests do not fill the log', async (t) => {
  const { url } = await serve(t, ({ permissions: [permission] }) => {
    const status = { code: 5, message: permission, details: [{ reason: 'UNKNOWN_PERMISSION' }] };
    return { results: [{ permission, status }] };
  });
  const { mock } = t.mock.method(console, 'error', () => {});
  const consentd = new client.Consentd(url);
  for (let i = 0; i < 60; i += 1) await consentd.allowed('news', `id-${i}`); // swapped arguments
  assert.match(mock.calls[1].arguments[0], /id-1/);
  assert.ok(mock.calls.length < 30, `${mock.calls.length} lines`);
});

test('a segment request is retried after a concurrent write', async (t) => {
  let asked = 0;
  let finish;
  const written = new Promise((resolve) => { finish = resolve; });
  const server = createServer(async (request, response) => {
    for await (const part of request) void part;
    if (request.url === '/v1/events') {
      response.end('{"revision": "AQAAAAAAAAABAAAAAAAAAAI", "effects": ["EFFECT_APPLIED"]}');
      return;
    }
    asked += 1;
    const allowed = asked === 1 ? '[0]' : '[]';
    await written;
    response.end(`{"result": {"subjects": 1, "allowed": ${allowed}, "cache_for": "60s"}}
      {"status": {"code": 0}}`.replace(/\n +/, '\n'));
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => server.close().closeAllConnections());
  const consentd = new client.Consentd(`http://127.0.0.1:${server.address().port}`);
  const segment = consentd.segment('news', ['anna']).next();
  while (asked === 0) await sleep(1);
  await consentd.withdraw('anna', 'news');
  finish();
  assert.equal((await segment).done, true);
  assert.equal(asked, 2);
});

test('a segment reflects an unawaited withdrawal', async (t) => {
  const withdrawn = new Set();
  const server = createServer(async (request, response) => {
    let text = '';
    for await (const part of request) text += part;
    if (request.url === '/v1/events') {
      await sleep(50); // lets the next request overtake the write
      withdrawn.add(JSON.parse(text).events[0].subject);
      response.end('{"revision": "AQAAAAAAAAABAAAAAAAAAAI", "effects": ["EFFECT_APPLIED"]}');
      return;
    }
    const { ids } = JSON.parse(text.split('\n')[1]).subjects;
    const allowed = [...ids.keys()].filter((i) => !withdrawn.has(ids[i]));
    const result = { subjects: ids.length, allowed, cache_for: '60s' };
    response.end(`${JSON.stringify({ result })}\n{"status": {"code": 0}}`);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => server.close().closeAllConnections());
  const consentd = new client.Consentd(`http://127.0.0.1:${server.address().port}`);
  const found = [];
  for await (const subject of consentd.segment('news', ['anna', 'ben', 'cara', 'dora'])) {
    found.push(subject);
    if (subject === 'anna') {
      consentd.withdraw('ben', 'news');
      consentd.withdraw('dora', 'news');
    }
  }
  assert.deepEqual(found, ['anna', 'cara']);
});

test('answers of a segment expire while the machine is suspended', async (t) => {
  let asked = 0;
  const server = createServer(async (request, response) => {
    for await (const part of request) void part;
    asked += 1;
    const result = { subjects: 3 - asked, allowed: asked === 1 ? [0, 1] : [], cache_for: '60s' };
    response.end(`${JSON.stringify({ result })}\n{"status": {"code": 0}}`);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => server.close().closeAllConnections());
  const consentd = new client.Consentd(`http://127.0.0.1:${server.address().port}`);
  const segment = consentd.segment('news', ['anna', 'ben']);
  assert.equal((await segment.next()).value, 'anna');
  const later = Date.now() + 3_600_000; // the monotonic clock stops during a suspend
  t.mock.method(Date, 'now', () => later);
  assert.equal((await segment.next()).done, true);
  assert.equal(asked, 2);
});

test('a segment skips rows with invalid ids, and logs them once', async (t) => {
  const log = t.mock.method(console, 'error', () => {});
  const consentd = new client.Consentd('http://127.0.0.1:7436');
  const rows = [true, 1.5, 2 ** 53, 2n ** 53n, Infinity, NaN, '', null, '\ud800'];
  assert.equal((await consentd.segment('news', rows).next()).done, true);
  assert.equal(consentd.withoutId, rows.length);
  assert.equal(log.mock.calls.filter((call) => /usable id/.test(call.arguments[0])).length, 1);
});

test('the subjects of a segment may be any iterable, also of promises', async (t) => {
  const server = createServer(async (request, response) => {
    let text = '';
    for await (const part of request) text += part;
    const { ids } = JSON.parse(text.split('\n')[1]).subjects;
    const allowed = [...ids.keys()].filter((i) => ids[i] !== 'ben');
    const result = { subjects: ids.length, allowed, cache_for: '60s' };
    response.end(`${JSON.stringify({ result })}\n{"status": {"code": 0}}`);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  t.after(() => server.close().closeAllConnections());
  const consentd = new client.Consentd(`http://127.0.0.1:${server.address().port}`);
  const ids = ['anna', ...Array(5000).fill('ben'), 'cara'];
  for (const subjects of [
    ids.values(), ids.map(async (id) => id), (async function* rows() { yield* ids; })(),
  ]) {
    const found = [];
    for await (const subject of consentd.segment('news', subjects)) found.push(subject);
    assert.deepEqual(found, ['anna', 'cara']);
  }
});

test('withdrawals of people without a record are logged once', async (t) => {
  const log = t.mock.method(console, 'error', () => {});
  const { url } = await serve(t, () => (
    { revision: 'AQAAAAAAAAABAAAAAAAAAAI', effects: ['EFFECT_APPLIED'], unknown_subjects: [0] }));
  const consentd = new client.Consentd(url);
  for (const person of ['anna', 'ben', 'cleo']) await consentd.withdraw(person, 'news');
  assert.equal(log.mock.calls.filter((call) => /without a record/.test(call.arguments[0])).length, 1);
});

test('a burst opens its connections a few at a time, and as many as it needs', async (t) => {
  let asked = 0;
  let finish;
  const allAsked = new Promise((resolve) => { finish = resolve; });
  const { url } = await serve(t, async (question) => {
    if (question.events) return { revision: 'AQ', effects: ['EFFECT_APPLIED'] };
    asked += 1;
    if (asked === 100) finish();
    await allAsked;
    return allow(question);
  });
  const connect = t.mock.method(Agent.prototype, 'createConnection');
  const consentd = new client.Consentd(url, { timeout: 60_000 });
  const answers = Promise.all(Array.from({ length: 100 }, () => consentd.allowed('anna', 'news')));
  const withdrawal = consentd.withdraw('ben', 'news');
  const signal = AbortSignal.abort();
  await assert.rejects(consentd.check('anna', 'news', { signal }), signal.reason);
  assert.equal(connect.mock.callCount(), 8 + 1); // a write doesn't queue behind checks
  await withdrawal;
  assert.deepEqual(await answers, Array(100).fill(true));
});

test('a burst succeeds in a runtime without eventLoopUtilization', async (t) => {
  Object.defineProperty(performance, 'eventLoopUtilization', { configurable: true });
  t.after(() => delete performance.eventLoopUtilization);

  // No check is answered until all have arrived, so the connection limit has to grow.
  const waiting = [];
  const { url } = await serve(t, (question) => new Promise((resolve) => {
    waiting.push(() => resolve(allow(question)));
    if (waiting.length >= 20) for (const answer of waiting) answer();
  }));
  const consentd = new client.Consentd(url, { timeout: 60_000 });
  await Promise.all(Array.from({ length: 20 }, async () => {
    assert.equal(await consentd.allowed('anna', 'news'), true);
  }));
});

test('a connection is reused after a check times out', async (t) => {
  // Time passes only when the test says so. These timers replace Node's mock timers, which lose a
  // timer if the client of an earlier test clears one of its own.
  let now = 0;
  const timers = new Set();
  t.mock.method(performance, 'now', () => now);
  t.mock.method(globalThis, 'clearTimeout', (timer) => timers.delete(timer));
  t.mock.method(globalThis, 'setTimeout', (run, delay) => {
    const timer = { run, at: now + delay, unref: () => timer };
    timers.add(timer);
    return timer;
  });
  const pass = (milliseconds) => {
    now += milliseconds;
    for (const timer of [...timers]) if (timer.at <= now && timers.delete(timer)) timer.run();
  };

  let answer;
  const mayAnswer = new Promise((resolve) => { answer = resolve; });
  const { server, url } = await serve(t, (question) => mayAnswer.then(() => allow(question)));
  const connect = t.mock.method(Agent.prototype, 'createConnection');
  const consentd = new client.Consentd(url, { timeout: 200, onError() {} });

  const late = consentd.allowed('anna', 'news');
  await once(server, 'request');
  pass(200);
  assert.equal(await late, false);

  pass(300);
  answer();
  const socket = connect.mock.calls[0].result;
  await Promise.race([once(socket, 'free'), once(socket, 'close')]);

  assert.equal(await consentd.allowed('anna', 'news'), true);
  assert.equal(connect.mock.callCount(), 1);
});

test('a withdrawal bypasses hung connections', async (t) => {
  const used = new Set();
  const { url } = await serve(t, ({ permissions }, { socket }) => {
    if (permissions || used.has(socket)) return new Promise(() => {});
    used.add(socket);
    return { revision: 'AQAAAAAAAAABAAAAAAAAAAI', effects: ['EFFECT_APPLIED'] };
  });
  const consentd = new client.Consentd(url, { writeTimeout: 2000, onError() {} });
  await consentd.withdraw('anna', 'news');
  for (let i = 0; i < 20; i += 1) consentd.allowed('anna', 'news').then(() => {});
  await consentd.withdraw('ben', 'news');
});

test('comparisons are counted by their results', async (t) => {
  // Comparisons are dropped after a fixed 1 s timeout, which is too short on a busy machine.
  const wait = setTimeout;
  t.mock.method(globalThis, 'setTimeout', (f, milliseconds) => wait(f, 30 * milliseconds));
  const { url } = await serve(t, ({ decisions }) => ({
    differences: decisions.flatMap(({ subject, permission }, index) => {
      if (permission === 'typo') return [{ index, status: { code: 5, details: [] } }];
      return subject === 'anna' ? [{ index, reason: 'REASON_WITHDRAWN' }] : [];
    }),
  }));
  const found = [];
  const consentd = new client.Consentd(url, { onDifference: ({ subject }) => found.push(subject) });
  for (const subject of ['ben', 'anna', 'ida', 4471, '\ud800', undefined, 'anna']) {
    consentd.compare(subject, 'news', true);
  }
  consentd.compare('ben', 'typo', true);
  while (found.length < 2) await sleep(1);
  assert.deepEqual(found, ['anna', 'anna']);
  assert.deepEqual(consentd.compared, [
    { permission: 'news', own: true, reason: '', count: 3 },
    { permission: 'news', own: true, reason: 'WITHDRAWN', count: 2 },
  ]);
});

test('CommonJS and ES modules export the same classes', async () => {
  const { Consentd, ConsentdError, Denied, FormError } = await import('./consentd.js');
  assert.deepEqual({ Consentd, ConsentdError, Denied, FormError }, client);
});

test('a bundle may be an ES module', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'consentd-'));
  t.after(() => rmSync(folder, { recursive: true }));
  const wrap = (name) => `'./${name}': (require) => { const module = {};
    ${readFileSync(join(__dirname, name), 'utf8')}
    return module.exports; }`; // as bundlers wrap files with module.exports
  const bundle = join(folder, 'bundle.mjs');
  const files = require('./package.json').files.filter((name) => name.endsWith('.js')).map(wrap);
  writeFileSync(bundle, `const files = { ${files.join()} };
    const require = (name) => files[name](require);
    export default require('./consentd.js');`);
  assert.ok((await import(bundle)).default.Consentd);
});

test('the end of a logged outage is logged once', async (t) => {
  const log = t.mock.method(console, 'error', () => {});
  let now = 0;
  t.mock.method(performance, 'now', () => now);
  const text = JSON.stringify(allow({ permissions: ['news'] }));
  t.mock.method(Server.prototype, 'exchange', async () => ({ status: now ? 200 : 503, text }));
  const consentd = new client.Consentd('http://127.0.0.1:1');

  const recoveries = [];
  for (now of [0, 3000, 6000, 9000]) {
    assert.equal(await consentd.allowed('anna', 'news'), now > 0);
    recoveries.push(log.mock.calls.filter((call) => /again/.test(call.arguments[0])).length);
  }
  assert.deepEqual(recoveries, [0, 0, 1, 1]);
});
