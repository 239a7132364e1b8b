const outbox = require('./outbox.js');

require('node:readline').createInterface({ input: process.stdin }).on('line', (line) => {
  const [customer, ...words] = line.split(' ');
  const choices = words.map((word) => [word.split('=')[0], word.endsWith('=true')]);
  if (words.length > 0) outbox.store(customer, Object.fromEntries(choices));
  console.log(Object.entries(outbox.pending(customer)).map((pair) => pair.join('=')).join(' '));
});
