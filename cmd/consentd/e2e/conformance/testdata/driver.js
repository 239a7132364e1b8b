// Makes the calls of paths_test.go with the Node client. The argument is a clientConfig. Each line
// of the input is a driverCall, and produces one driverResult line.
'use strict';

const { createInterface } = require('node:readline');
const { Consentd, ConsentdError, Denied } = require('../../../../../clients/javascript');

const config = JSON.parse(process.argv[2]);
const { tokenFile, timeout, writeTimeout } = config;
const options = { tokenFile, timeout, writeTimeout };
const fallbacks = config.fallback ? [new Consentd(config.fallback, options)] : [];
const client = new Consentd(config.url, { ...options, fallbacks });

async function outcomeOf({ action, subject, permission, cancelAfter, fullyConsistent, signals }) {
  const signal = cancelAfter ? AbortSignal.timeout(cancelAfter) : undefined;
  try {
    if (action === 'filter') {
      return (await client.filter(permission, [subject], { fullyConsistent })).join();
    }
    if (action === 'vendors') {
      return (await client.allowedVendors(subject, permission, { signals })).join();
    }
    if (action === 'withdraw') return await client.withdraw(subject, permission) ?? 'done';
    return (await client.check(subject, permission, { signal, fullyConsistent })).reason;
  } catch (error) {
    if (error instanceof Denied) return error.reason;
    if (error instanceof ConsentdError) return `error ${error.reason}`;
    if (error === signal?.reason) return 'canceled';
    throw error;
  }
}

createInterface({ input: process.stdin }).on('line', async (line) => {
  const call = JSON.parse(line);
  console.log(JSON.stringify({ id: call.id, outcome: await outcomeOf(call) }));
});
