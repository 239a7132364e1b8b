// Runs the cases of clients/cases.json, and prints the result of each call.
'use strict';

const { readFileSync } = require('node:fs');
const { setTimeout: sleep } = require('node:timers/promises');
const { Consentd, ConsentdError, Denied, FormError } = require('consentd');

const permission = 'news/email';
const defaultForm = {
  reference: 'forms/1', source: 'settings', method: 'web_form', submittedAt: '2026-01-10T09:00:00Z',
};
const word = (allowed) => (allowed === true ? 'allowed' : 'denied');
const describe = (answer) => [answer.reason, ...answer.ignoredSignals.sort()].join(', ignored ');

// Converts option names to camelCase.
function optionsOf(fields = {}) {
  return Object.fromEntries(Object.entries(fields).map(
    ([name, value]) => [name.replace(/_(.)/g, (_, letter) => letter.toUpperCase()), value]));
}

async function call(consentd, method, test) {
  const question = optionsOf(test.question);
  const { subject = 'anna' } = test;
  switch (method) {
    case 'segment': {
      const allowed = [];
      const subjects = test.copies ? Array(test.copies).fill(test.subjects).flat() : test.subjects;
      if (question.timeout) question.timeout *= 1000;
      for await (const id of consentd.segment(permission, subjects, question)) {
        const isFirst = allowed.push(id) === 1;
        if (test.withdraw_during && isFirst) await consentd.withdraw('ben', permission);
        await sleep((test.pause ?? 0) * 1000);
      }
      if (test.counts_without_id) allowed.push(`, ${consentd.withoutId} without an id`);
      return allowed.join(' ').replace(' ,', ',');
    }
    case 'record': {
      const { kind, permissions = permission, evidence, fields } = test;
      await consentd.record(subject, kind, permissions, { evidence, ...fields });
      return 'recorded';
    }
    case 'filter': {
      const allowed = await consentd.filter(permission, test.subjects, question);
      const without = test.counts_without_id ? `, ${consentd.withoutId} without an id` : '';
      return allowed.join(' ') + without;
    }
    case 'record_form': {
      const form = { ...defaultForm, ...optionsOf(test.form) };
      form.submittedAt &&= new Date(form.submittedAt);
      await consentd.recordForm(subject, test.choices, form);
      return 'recorded';
    }
    case 'erase':
      await consentd.erase(...test.subjects);
      return 'recorded';
    case 'erase_at':
      await consentd.eraseAt(test.occurred_at && new Date(test.occurred_at), ...test.subjects);
      return 'recorded';
    case 'withdraw':
      await consentd.withdraw(subject, test.permissions);
      return 'recorded';
    case 'compare':
      consentd.compare(subject, permission, true, question);
      return 'compared';
    case 'unanswered':
      await call(consentd, test.of ?? 'answer', test).catch(() => {});
      return String(consentd.unanswered);
    case 'allowed':
      return word(await consentd.allowed(subject, permission, question));
    case 'allowed_vendors':
      return `[${await consentd.allowedVendors(subject, permission, question)}]`;
    case 'answer': {
      const answer = await consentd.answer(subject, permission, question);
      return answer ? `allowed ${describe(answer)}` : 'denied';
    }
    case 'answers':
      return word(permission in (await consentd.answers(subject, [permission], question) ?? {}));
    case 'check_all':
      return word((await consentd.checkAll(subject, [permission], question))[permission]);
    default:
      return `allowed ${describe(await consentd.check(subject, permission, question))}`;
  }
}

async function run(test, method, url) {
  let result;
  let isReported = false;
  const onDifference = (found) => {
    result += `, ${found.subject} ${found.permission} ${found.own} ${found.reason}`;
  };
  for (let i = 0, consentd; i < (test.times ?? 1); i += 1) {
    try {
      consentd ??= new Consentd(url.replace('127.0.0.1', test.host ?? '127.0.0.1'), {
        tokenFile: test.token && 'token', ca: test.ca && 'ca.pem',
        timeout: (test.timeout ?? 5) * 1000, onError() { isReported = method !== 'unanswered'; },
        onDifference,
        fallbacks: test.fallback && [new Consentd(`${url}-fallback`)], ...optionsOf(test.options),
      });
      if (test.withdraw_first) await consentd.withdraw('anna', permission);
      result = await call(consentd, method, test);
    } catch (error) {
      if (error instanceof Denied) result = `denied ${describe(error)}`;
      else if (error instanceof ConsentdError) result = `error ${error.reason}`.trim();
      else if (error instanceof TypeError) result = 'refused';
      else throw error;
      if (error instanceof FormError && error.optOutsRecorded) result += ', opt-outs recorded';
      if (error instanceof FormError && error.mustRetry) result += ', must retry';
    }
    if (test.times) await sleep((test.pause ?? 0) * 1000);
  }
  return () => (isReported ? `${result}, reported` : result);
}

async function main([file, url, secureURL]) {
  const results = {};
  for (const [number, test] of JSON.parse(readFileSync(file, 'utf8')).entries()) {
    if (test.fork) continue; // Node has no fork(2)
    const questions = ['allowed', 'answer', 'answers', 'check', 'check_all'];
    for (const method of test.call ? [test.call] : questions) {
      const path = `/${number}/${method}`;
      results[path] = await run(test, method, (test.tls ? secureURL : url) + path);
    }
  }
  process.on('beforeExit', () => { // after the last comparison
    const texts = Object.entries(results).map(([path, result]) => [path, result()]);
    console.log(JSON.stringify(Object.fromEntries(texts)));
  });
}

main(process.argv.slice(2));
