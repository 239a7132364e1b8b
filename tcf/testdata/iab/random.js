// Prints random TC strings from the IAB's library, one JSON line each, with the decoded fields.
//
//   node random.js COUNT SEED
'use strict';

const { GVL, PurposeRestriction, TCModel, TCString } = require('@iabtechlabtcf/core');

const [count, seed] = process.argv.slice(2).map(Number);

const random = require('./numbers.js')(seed);
const some = (last, share) => Array.from({ length: last }, (_, i) => i + 1).filter(() => random(100) < share);
const numbers = (vector) => [...vector].filter(([, has]) => has).map(([id]) => id);

// vendorList returns a list in which each vendor declares some purposes, all with a flexible basis.
function vendorList() {
  const purposes = Object.fromEntries(Array.from({ length: 11 }, (_, i) => [i + 1, { id: i + 1, name: '', description: '', illustrations: [] }]));
  const vendors = {};
  for (const id of some([20, 800, 2000][random(3)], [5, 50, 95][random(3)])) {
    const interest = some(11, 30).filter((purpose) => ![1, 3, 4, 5, 6].includes(purpose));
    const consent = some(11, 60).filter((purpose) => !interest.includes(purpose));
    vendors[id] = {
      id, name: '', purposes: consent, legIntPurposes: interest, flexiblePurposes: [...consent, ...interest].filter((purpose) => purpose !== 1),
      specialPurposes: [], features: [], specialFeatures: [],
    };
  }
  return new GVL({
    gvlSpecificationVersion: 3, vendorListVersion: 1 + random(400), tcfPolicyVersion: 4, lastUpdated: '2026-01-01T00:00:00Z',
    purposes, specialPurposes: {}, features: {}, specialFeatures: { 1: { id: 1 }, 2: { id: 2 } }, stacks: {}, dataCategories: {}, vendors,
  });
}

function model() {
  const list = vendorList();
  const tc = new TCModel(list);
  const ids = Object.keys(list.vendors).map(Number);
  const pick = (share) => ids.filter(() => random(100) < share);
  tc.cmpId = 2 + random(4000);
  tc.cmpVersion = 1 + random(4000);
  tc.consentScreen = random(64);
  tc.consentLanguage = ['DE', 'EN', 'FR'][random(3)];
  tc.publisherCountryCode = ['DE', 'AA', 'ZZ'][random(3)];
  tc.isServiceSpecific = true;
  tc.purposeOneTreatment = random(2) === 1;
  tc.specialFeatureOptins.set(some(2, 50));
  tc.purposeConsents.set(some(11, 50));
  tc.purposeLegitimateInterests.set(some(11, 50).filter((purpose) => ![1, 3, 4, 5, 6].includes(purpose)));
  tc.vendorConsents.set(pick([5, 50, 100][random(3)]));
  tc.vendorLegitimateInterests.set(pick([0, 50, 100][random(3)]));
  tc.vendorsDisclosed.set(ids);
  tc.publisherConsents.set(some(11, 30));
  tc.publisherLegitimateInterests.set(some(11, 30));
  for (let i = random(4); i > 0 && ids.length > 0; i--) {
    const restriction = new PurposeRestriction(2 + random(10), random(3));
    for (const id of pick(10)) tc.publisherRestrictions.add(id, restriction);
  }
  return tc;
}

for (let i = 0; i < count; i++) {
  const string = TCString.encode(model());
  const tc = TCString.decode(string);
  const restrictions = tc.publisherRestrictions.getRestrictions()
    .map((r) => [r.purposeId, r.restrictionType, tc.publisherRestrictions.getVendors(r)]);
  console.log(JSON.stringify({
    name: String(i), string,
    want: {
      updated: tc.lastUpdated, created: tc.created.getTime() === tc.lastUpdated.getTime() ? undefined : tc.created,
      cmp: [tc.cmpId, tc.cmpVersion, tc.consentScreen], lang: tc.consentLanguage, gvl: tc.vendorListVersion, policy: tc.policyVersion,
      service: 1, features: numbers(tc.specialFeatureOptins), consent: numbers(tc.purposeConsents), interest: numbers(tc.purposeLegitimateInterests),
      p1treatment: Number(tc.purposeOneTreatment), cc: tc.publisherCountryCode, vendors: numbers(tc.vendorConsents),
      vendorsLI: numbers(tc.vendorLegitimateInterests), disclosed: numbers(tc.vendorsDisclosed), restrictions,
      publisher: { consent: numbers(tc.publisherConsents), interest: numbers(tc.publisherLegitimateInterests), custom: 0 },
    },
  }));
}
