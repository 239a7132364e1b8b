const outbox = require('./outbox.js');

require('node:readline').createInterface({ input: process.stdin }).on('line', (line) => {
  const [customer, notice, token, ...words] = line.split(' ');
  const choices = Object.fromEntries(words.map((word) => word.split('='))
    .map(([name, value]) => [name, { true: true, false: false }[value] ?? value]));
  try {
    if (words.length > 0) outbox.store(customer, choices, { noticeVersion: Number(notice), token });
  } catch {
    process.stdout.write('rejected ');
  }
  console.log(Object.entries(outbox.pending(customer)).map((pair) => pair.join('=')).join(' '));
});
