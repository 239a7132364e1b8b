// Makes the calls of languages_test.go, which describes the arguments and the protocol.
'use strict';

const { readFileSync } = require('node:fs');
const { createInterface } = require('node:readline');
const { Consentd } = require('../../../clients/javascript/consentd.js');

const [idsFile, permission, ca] = process.argv.slice(2);
const ids = readFileSync(idsFile, 'ascii').trim().split('\n');
const list = 100; // ids
/** @type {ReturnType<typeof readBids>} */
let bids;

// A call takes the index of its first id, and returns the number of allowed ids.
const calls = {
  check: (client, at) => client.allowed(ids[at], permission),
  redis: async (client, at) => await client.get(ids[at]) === '1',
  filter: async (client, at) => (await client.filter(permission, ids.slice(at, at + list))).length,
  async bid(client, at) {
    const { alias, tcString, allowedBidders } = bids.requests[at];
    const signals = { tc_string: tcString, vendors: bids.bidders };
    const allowed = await client.allowedVendors(
      ids[at], permission, { alsoKnownAs: alias, signals });
    if (allowed.length !== allowedBidders) throw new Error(`wrong bidders: ${allowed}`);
    return allowed.length === bids.bidders.length;
  },
  async segment(client, at) {
    const allowed = [];
    for await (const id of client.segment(permission, ids.slice(at, at + list))) allowed.push(id);
    return allowed.length;
  },
};

/** @param {string} path a bid file */
function readBids(path) {
  const [bidders, ...lines] = readFileSync(path, 'ascii').trim().split('\n');
  const requests = lines.map((line) => {
    const [alias, tcString, allowedBidders] = line.split(' ');
    return { alias, tcString, allowedBidders: Number(allowedBidders) };
  });

  // An ad server's strings come from JSON.parse. Substrings of a file take longer to encode.
  return JSON.parse(JSON.stringify({ bidders: bidders.split(' ').map(Number), requests }));
}

/** @param {{way: string, url: string, token_file?: string}} turn */
function connect({ way, url, token_file: tokenFile }) {
  if (way === 'redis') { // only this mode needs ioredis
    const tls = url.startsWith('rediss:') ? { ca: readFileSync(ca) } : undefined;
    return new (require('ioredis'))(url, { tls });
  }
  return new Consentd(url, { ca, tokenFile, onError(error) { throw error; } });
}

const nanosecondsSince = (began) => Math.round(1e6 * (performance.now() - began));

async function main() {
  const clients = {};
  for await (const line of createInterface({ input: process.stdin })) {
    const turn = JSON.parse(line);
    const { way, url, positions, callers = 1 } = turn;
    clients[url] ??= connect(turn);
    if (way === 'bid') bids ??= readBids(turn.bid_file);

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
