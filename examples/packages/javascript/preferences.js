// This program serves a preference page with a checkbox for each permission. It stores each
// submission in the outbox, so run outbox.js too.
'use strict';

const { createServer } = require('node:http');
const { text } = require('node:stream/consumers');
const { Consentd } = require('consentd');
const outbox = require('./outbox.js');

const consentd = new Consentd('http://127.0.0.1:7436');

/** @type {Record<string, string>} */
const labels = { 'recommendations/web': 'Choose products for me', statistics: 'Count my visits' };
const names = Object.keys(labels);
const noticeVersion = 1; // of the text on this page

/** @type {(customer: string, form: URLSearchParams) => void} */
function save(customer, form) {
  /** @type {Record<string, boolean>} */
  const choices = {};
  for (const name of names) {
    const isChecked = form.getAll('on').includes(name);

    // A box that the page had checked is no new consent: the customer may have opted out since.
    const isUntouched = isChecked && form.getAll('was_on').includes(name);
    if (!isUntouched) choices[name] = isChecked;
  }
  outbox.store(customer, choices, {
    noticeVersion: Number(form.get('notice')) || 0, token: form.get('token') || 'missing',
  });
}

/** @type {(customer: string, path?: string) => Promise<string>} */
async function show(customer, path) {
  // The outbox is read first, so that a form that is delivered meanwhile is in one of the two.
  const pending = outbox.pending(customer);
  const answers = await consentd.checkAll(customer, names, { fullyConsistent: true });

  if (path === '/allowed') { // for scripts in the browser: a queued yes allows nothing yet
    const isAllowed = (/** @type {string} */ name) => answers[name] && pending[name] !== false;
    return JSON.stringify(Object.fromEntries(names.map((name) => [name, isAllowed(name)])));
  }

  const checked = { ...answers, ...pending };
  const lines = names.map((name) => `<p><label><input type=checkbox name=on value=${name}
    ${checked[name] ? 'checked' : ''}> ${labels[name]}</label>
    ${checked[name] ? `<input type=hidden name=was_on value=${name}>` : ''}`);
  return `<!doctype html><title>Preferences</title>
    <form method=post><input type=hidden name=token value=${crypto.randomUUID()}>
    <input type=hidden name=notice value=${noticeVersion}>
    ${lines.join('')}<p><button>Save</button></form>`;
}

createServer(async (request, response) => {
  const customer = 'customer-1001'; // Take it from the session, never from the request.
  try {
    response.setHeader('Content-Type', 'text/html');
    response.setHeader('Cache-Control', 'no-store'); // Each visit needs a new token.
    if (request.method === 'POST') { // Saving works even while consentd is unavailable.
      save(customer, new URLSearchParams(await text(request)));
      response.end('<!doctype html><title>Saved</title><p>Saved. <a href=/>Back</a>');
      return;
    }

    const body = await show(customer, request.url);
    if (request.url === '/allowed') response.setHeader('Content-Type', 'application/json');
    response.end(body);
  } catch (error) {
    console.error(error);
    response.writeHead(503).end('That did not work. Please try again in a moment.');
  }
}).listen(8000, '127.0.0.1');
