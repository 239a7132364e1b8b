// Tests client-side request validation. No server is needed: run node --test.
'use strict';

const test = require('node:test');
const assert = require('node:assert/strict');
const { checkConsidered, connect, timestamp } = require('./consentd');

const consentd = connect('127.0.0.1:1');
test.after(() => consentd.close());

const scope = { permissions: ['newsletter/email'] };
const granted = { subject: 'anna@example.com', kind: 'EVENT_KIND_GRANTED', scope };
const event = (more) => ({ events: [{ ...granted, ...more }] });

// refuses asserts that a call fails with a TypeError naming the invalid field and the likely fix.
async function refuses(call, ...words) {
  await assert.rejects(call, (error) => {
    assert.ok(error instanceof TypeError, `${error}`);
    for (const word of words) assert.ok(error.message.includes(word), `${error.message} lacks ${word}`);
    return true;
  });
}

const at = timestamp(new Date());

test('rejects unknown fields', async (t) => {
  for (const [name, request, ...words] of [
    ['in camelCase', event({ occurredAt: at }), 'events[0].occurredAt', 'occurred_at'],
    ['of the request', { ...event({}), validateOnly: true }, 'validateOnly', 'validate_only'],
    ['one letter short', event({ scope: { permission: ['newsletter/email'] } }), 'events[0].scope.permission', 'permissions'],
    ['two levels down', event({ terms: { expires_at: { seconds: 1, nanoseconds: 2 } } }), 'terms.expires_at.nanoseconds', 'nanos'],
    ['like no other', event({ colour: 'red' }), 'events[0].colour', 'occurred_at'],
    ['of every object', event({ toString: 'a' }), 'events[0].toString'],
  ]) {
    await t.test(name, () => refuses(consentd.writeEvents(request), ...words));
  }
  await t.test('of a question', () => refuses(consentd.check({ subject: 'anna', permission: ['a'] }), 'permission', 'permissions'));
  await t.test('of a batch', () => refuses(consentd.batchCheck({ questions: [{ subjectId: 'anna' }] }), 'questions[0].subjectId', 'subject'));
  await t.test('of an explanation', () => refuses(consentd.explain({ subject: 'anna', suppose: [{ scopes: {} }] }), 'suppose[0].scopes', 'scope'));
  await t.test('in a stream', () => {
    const stream = consentd.streamCheck();
    stream.on('error', () => {}); // there is no server
    assert.throws(() => stream.write({ correlationId: 1 }), /correlation_id/);
    stream.cancel();
  });
});

test('rejects invalid field values', async (t) => {
  for (const [name, request, ...words] of [
    ['an enum without its prefix', { ...event({}), wait_for: 'EVERYWHERE' }, 'wait_for', 'WAIT_FOR_EVERYWHERE'],
    ['a Date', event({ occurred_at: new Date() }), 'events[0].occurred_at', 'timestamp(date)'],
    ['a text for a time', event({ occurred_at: '2024-03-01' }), 'events[0].occurred_at', 'timestamp(date)'],
    ['an object for an id', event({ subject: { id: 7 } }), 'events[0].subject', 'string'],
    ['a text for a list', event({ scope: { permissions: 'newsletter/email' } }), 'events[0].scope.permissions', 'array'],
    ['nothing in a list', event({ scope: { permissions: [undefined] } }), 'events[0].scope.permissions[0]'],
    ['no request at all', undefined, 'the request'],
  ]) {
    await t.test(name, () => refuses(consentd.writeEvents(request), ...words));
  }
});

test('revoking all blocking events of a kind requires the everything option', async (t) => {
  for (const kind of ['EVENT_KIND_OBJECTION_LIFTED', 'EVENT_KIND_DELIVERABLE', 'EVENT_KIND_GROUNDS_RECORDED', 7]) {
    for (const empty of [undefined, null, {}, { permissions: [] }, { permissions: undefined }]) {
      await t.test(`${kind} over ${JSON.stringify(empty)}`, () => refuses(consentd.writeEvents(event({ kind, scope: empty })), 'scope', 'everything'));
    }
    await t.test(`${kind}, as is meant`, async () => {
      const sent = (error) => !(error instanceof TypeError); // there is no server
      await assert.rejects(consentd.writeEvents(event({ kind, scope: undefined }), { everything: true }), sent);
      await assert.rejects(consentd.writeEvents(event({ kind })), sent);
    });
  }
});

test('timestamps have non-negative nanos, even before 1970', () => {
  for (const [text, seconds, nanos] of [
    ['1970-01-01T00:00:00.000Z', 0, 0],
    ['1969-12-31T23:59:59.999Z', -1, 999_000_000],
    ['1955-07-24T12:00:00.250Z', -455_716_800, 250_000_000],
    ['2026-07-24T12:00:00.001Z', 1_784_894_400, 1_000_000],
  ]) {
    assert.deepEqual(timestamp(new Date(text)), { seconds, nanos }, text);
  }
  assert.throws(() => timestamp(new Date('yesterday')), TypeError);
});

test('rejects responses that ignore part of the request', () => {
  const question = { also_known_as: ['cookie-7'], signals: { gpc: true } };
  const considered = { also_known_as: 1, tc_string: false, gpp: false, gpc: true };
  const ignored = /upgrade it/;
  checkConsidered(question, { considered });
  checkConsidered({}, { considered: null });
  checkConsidered({ questions: [question, question] }, { items: [{ considered }, { status: {} }] });
  for (const wrong of [null, { ...considered, also_known_as: 0 }, { ...considered, gpc: false }]) {
    assert.throws(() => checkConsidered(question, { considered: wrong }), ignored);
    assert.throws(() => checkConsidered({ questions: [question] }, { items: [{ considered: wrong }] }), ignored);
  }
});
