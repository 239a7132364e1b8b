<?php

// Makes the calls of paths_test.go with the PHP client, one at a time. The argument is a
// clientConfig. Each line of the input is a driverCall, and produces one driverResult line.

use Consentd\{Consentd, ConsentdError, Denied};

spl_autoload_register(fn ($name) => require __DIR__ . '/../../../../../clients/php/src/'
    . basename(strtr($name, '\\', '/')) . '.php');
if (function_exists('pcntl_signal')) {
    pcntl_signal(SIGPIPE, SIG_DFL);
}

$config = json_decode($argv[1]);
$connect = fn ($url, $fallbacks = []) => new Consentd(
    $url, tokenFile: $config->tokenFile ?? null, timeout: $config->timeout / 1000,
    writeTimeout: $config->writeTimeout / 1000, onError: fn () => null, fallbacks: $fallbacks);
$client = $connect($config->url, isset($config->fallback) ? [$connect($config->fallback)] : []);

while ($line = fgets(STDIN)) {
    $call = json_decode($line);
    try {
        $outcome = match ($call->action) {
            'check' => $client->check($call->subject, $call->permission)->reason,
            'vendors' => implode(',', $client->allowedVendors(
                $call->subject, $call->permission, signals: (array) $call->signals)),
            'filter' => implode(',', $client->filter($call->permission, [$call->subject])),
            'withdraw' => $client->withdraw($call->subject, $call->permission) ?? 'done',
        };
    } catch (Denied $denied) {
        $outcome = $denied->reason;
    } catch (ConsentdError $error) {
        $outcome = "error $error->reason";
    }
    echo json_encode(['id' => $call->id, 'outcome' => $outcome]), "\n";
}
