// Makes the calls of languages_test.go, which describes the arguments and the protocol.
'use strict';

const { readFileSync } = require('node:fs');
const { createInterface } = require('node:readline');
const { Consentd } = require('../../../clients/javascript/consentd.js');

const [idsFile, permission, ca] = process.argv.slice(2);
const ids = readFileSync(idsFile, 'ascii').trim().split('\n');
const list = 100; // ids

// A call gets the position of its first id, and returns how many ids are allowed.
const calls = {
  check: (client, at) => client.allowed(ids[at], permission),
  async segment(client, at) {
    const allowed = [];
    for await (const id of client.segment(permission, ids.slice(at, at + list))) allowed.push(id);
    return allowed.length;
  },
};

async function main() {
  const clients = {};
  const onError = (error) => { throw error; };
  for await (const line of createInterface({ input: process.stdin })) {
    const { way, url, positions } = JSON.parse(line);
    clients[url] ??= new Consentd(url, { ca, onError });

    let allowed = 0;
    const nanoseconds = [];
    for (const at of positions) {
      const began = performance.now();
      allowed += Number(await calls[way](clients[url], at));
      nanoseconds.push(Math.round(1e6 * (performance.now() - began)));
    }
    console.log(JSON.stringify({ allowed, nanoseconds }));
  }
}

main();
