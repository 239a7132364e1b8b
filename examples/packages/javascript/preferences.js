// This program serves a preference page with a box for each permission.
'use strict';

const { randomUUID } = require('node:crypto');
const { createServer } = require('node:http');
const { text } = require('node:stream/consumers');
const { Consentd } = require('consentd');

const consentd = new Consentd('http://127.0.0.1:7436');

/** @type {Record<string, string>} */
const boxes = { recommendations: 'Choose products for me', statistics: 'Count my visits' };
const names = Object.keys(boxes);

/** @type {(customer: string, form: URLSearchParams) => Promise<void>} */
async function save(customer, form) {
  const on = form.getAll('on');
  const wasOn = form.getAll('was_on');

  // An empty box is a refusal, also if it was empty before.
  const off = names.filter((name) => !on.includes(name));
  if (off.length > 0) await consentd.record(customer, 'refused', off);

  // A box that was ticked already is no new consent: the person may have opted out since.
  const ticked = names.filter((name) => on.includes(name) && !wasOn.includes(name));
  if (ticked.length > 0) {
    const reference = `forms/${randomUUID()}`; // Store the form under this id: it is the proof.
    await consentd.record(customer, 'granted', ticked, {
      evidence: { notice_version: 1, method: 'web_form', source: 'preferences', reference },
    });
  }
}

/** @type {(request: import('node:http').IncomingMessage) => Promise<string>} */
async function answer(request) {
  const customer = 'customer-1001'; // Take it from the session, never from the request.
  if (request.method === 'POST') await save(customer, new URLSearchParams(await text(request)));

  const allowed = await consentd.checkAll(customer, names, { fullyConsistent: true });
  if (request.url === '/allowed') return JSON.stringify(allowed); // for scripts in the browser

  const lines = names.map((name) => `<p><label><input type=checkbox name=on value=${name}
    ${allowed[name] ? 'checked' : ''}> ${boxes[name]}</label>
    ${allowed[name] ? `<input type=hidden name=was_on value=${name}>` : ''}`);
  return `<!doctype html><title>Preferences</title>
    <form method=post>${lines.join('')}<p><button>Save</button></form>`;
}

createServer(async (request, response) => {
  try {
    const body = await answer(request);
    const type = request.url === '/allowed' ? 'application/json' : 'text/html';
    response.setHeader('Content-Type', type);
    response.end(body);
  } catch (error) {
    console.error(error);
    response.writeHead(503).end('That did not work. Please try again in a moment.');
  }
}).listen(8000, '127.0.0.1');
