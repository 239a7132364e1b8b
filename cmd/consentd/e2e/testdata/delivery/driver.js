const { Consentd } = require('consentd');

const client = new Consentd(process.argv[2], { tokenFile: 'token', timeout: 60_000 });

require('node:readline').createInterface({ input: process.stdin }).on('line', async (line) => {
  const [call, ...args] = line.split('\t');
  let done = [];
  if (call === 'allowed') {
    await client.allowed(...args);
  } else if (call === 'withdraw') {
    const evidence = { method: 'app', source: args[2] };
    await client.record(args[0], 'withdrawn', args[1], { evidence })
      .catch((error) => console.error(error.message));
  } else if (call === 'compare') {
    client.compare(...args, true);
  } else {
    const rows = [];
    for (let i = 0; i < args.length; i += 4) {
      const [id, subject, text, millis] = args.slice(i, i + 4);
      rows.push({ id: BigInt(id), subject, text, millis: Number(millis) });
    }
    done = await client.deliverForms(rows);
  }
  console.log(done.join(' '));
});
