// Makes the calls of languages_test.go, which describes the arguments and the protocol.
'use strict';

const { readFileSync } = require('node:fs');
const { createInterface } = require('node:readline');
const { Consentd } = require('../../../clients/javascript/consentd.js');

const [idsFile, permission, ca] = process.argv.slice(2);
const ids = readFileSync(idsFile, 'ascii').trim().split('\n');
const list = 100; // ids

// A call takes the index of its first id, and returns the number of allowed ids.
const calls = {
  check: (client, at) => client.allowed(ids[at], permission),
  redis: async (client, at) => await client.get(ids[at]) === '1',
  async segment(client, at) {
    const allowed = [];
    for await (const id of client.segment(permission, ids.slice(at, at + list))) allowed.push(id);
    return allowed.length;
  },
};

function connect(way, url) {
  if (way === 'redis') return new (require('ioredis'))(url); // only this mode needs ioredis
  return new Consentd(url, { ca, onError(error) { throw error; } });
}

const nanosecondsSince = (began) => Math.round(1e6 * (performance.now() - began));

async function main() {
  const clients = {};
  for await (const line of createInterface({ input: process.stdin })) {
    const { way, url, positions, callers = 1 } = JSON.parse(line);
    clients[url] ??= connect(way, url);

    let allowed = 0;
    const nanoseconds = [];
    const left = positions.values();
    const caller = async () => {
      for (const at of left) {
        const began = performance.now();
        const found = Number(await calls[way](clients[url], at));
        nanoseconds.push(nanosecondsSince(began));
        allowed += found;
      }
    };

    const began = performance.now();
    await Promise.all(Array.from({ length: callers }, caller));
    console.log(JSON.stringify({ allowed, nanoseconds, elapsed: nanosecondsSince(began) }));
  }
}

main();
