// Type-checked in a project that installs the package. Each marked line must fail to compile.
import { type Answer, Consentd, Denied, FormError } from 'consentd';

async function use(consentd: Consentd): Promise<string[]> {
  const permissions = ['news/email', 'news/post'] as const;
  const answers = await consentd.checkAll('anna', permissions, { signals: { gpc: true } });
  const email: boolean = answers['news/email'];
  // @ts-expect-error: a misspelt permission
  const post: boolean = answers['news/pots'];
  // @ts-expect-error: without await, the promise is always truthy
  if (consentd.allowed('anna', 'news/email')) return [];
  const allowedAll = await consentd.answers('anna', permissions, { alsoKnownAs: undefined });
  // @ts-expect-error: the result may be a denial
  const proof: string = allowedAll['news/email'].reason;
  // @ts-expect-error: compare returns void
  if (consentd.compare('anna', 'news/email', true)) return [];
  // @ts-expect-error: a single id would be iterated as characters
  consentd.segment('news/email', 'anna');
  // @ts-expect-error: timeout is a string, as from an environment variable
  new Consentd('http://127.0.0.1:7436', { timeout: '200' });
  await consentd.record('anna', 'granted', permissions, { evidence: { method: 'web_form' } });
  // @ts-expect-error: no such kind
  await consentd.record('anna', 'agreed', 'news/email');
  const allowed: string[] = [];
  for await (const id of consentd.segment('news/email', new Set(['anna']))) allowed.push(id);
  const numbers: number[] = [];
  for await (const id of consentd.segment('news/email', [42, null])) numbers.push(id);
  const { reason } = await consentd.check('anna', 'news/email').catch((error: Denied) => error);
  return email && post ? allowed : [reason];
}

async function save(consentd: Consentd): Promise<number[]> {
  const form = {
    reference: 'forms/1', source: 'settings', method: 'app', submittedAt: new Date(),
  } as const;
  await consentd.recordForm(42, { ads: true }, form).catch((error: unknown) => {
    if (!(error instanceof FormError) || error.mustRetry) throw error;
  });
  // @ts-expect-error: a checkbox's value isn't a boolean
  await consentd.recordForm(42, { ads: 'off' }, form);
  await consentd.erase(42, 'cookie-81');
  await consentd.eraseAt(new Date(), 42, 'cookie-81');
  // @ts-expect-error: a single id would be iterated as characters
  await consentd.filter('ads', 'anna');
  return consentd.filter('ads', [42, null], { fullyConsistent: true });
}

// Optional fields accept undefined under exactOptionalPropertyTypes, which tsc --init sets.
async function omit(consentd: Consentd, none: undefined): Promise<void> {
  new Consentd('http://127.0.0.1:7436', {
    tokenFile: none, ca: none, tenant: none, timeout: none, writeTimeout: none, fallbacks: none,
    onError: none, onDifference: none,
  });
  await consentd.allowed('anna', 'ads', {
    alsoKnownAs: none, signals: none, similarGoods: none, fullyConsistent: none, signal: none,
  });
  await consentd.allowed('anna', 'ads', {
    signals: { tc_string: none, gpp: none, gpp_sid: none, gpc: none, vendors: none },
  });
  consentd.segment('ads', ['anna'], { similarGoods: none, timeout: none, signal: none });
  await consentd.recordForm('anna', { ads: true }, {
    reference: 'forms/1', source: 'settings', method: 'app', submittedAt: new Date(),
    noticeVersion: none,
  });
  Consentd.encodeForm(
    'anna', { ads: true }, { source: none, method: none, noticeVersion: none, token: none }, []);
  await consentd.record('anna', 'withdrawn', 'ads', { evidence: none });
  await consentd.record('anna', 'withdrawn', 'ads', {
    evidence: { notice_version: none, method: none, source: none, reference: none },
  });
  // @ts-expect-error: without its time, an old event would be recorded as new
  await consentd.record('anna', 'granted', 'ads', { occurred_at: none });
}

// Mocks may omit ignoredSignals.
const mocks: (Answer | Denied)[] = [
  { reason: 'CONSENT', obligations: [] }, new Denied('news/email', 'WITHDRAWN')];
const ignored: string[] = mocks.flatMap((mock) => mock.ignoredSignals ?? []);

use(new Consentd('http://127.0.0.1:7436', { timeout: 200 }));
