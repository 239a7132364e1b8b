import { randomUUID } from 'node:crypto';
import { Consentd } from 'consentd';

const consentd = new Consentd('http://127.0.0.1:7436', { timeout: 50 });

// The user saves their settings.
await consentd.recordForm('user-42', { 'recommendations/web': true, statistics: false }, {
  reference: `forms/${randomUUID()}`, source: 'settings', method: 'web_form',
  submittedAt: new Date(),
});

// On each request. Always await a check, because a promise is truthy.
if (await consentd.allowed('user-42', 'recommendations/web')) console.log('Chosen for you');

// The settings page shows the current choices.
const current = await consentd.checkAll('user-42', ['recommendations/web', 'statistics']);
console.log('statistics:', current.statistics ? 'on' : 'off');

// A ranking service filters its candidates.
console.log('allowed:', ...await consentd.filter('recommendations/web', ['user-41', 'user-42']));

// The user deletes their account.
await consentd.erase('user-42');
