<?php

require 'vendor/autoload.php';

$client = new Consentd\Consentd($argv[1], tokenFile: 'token', timeout: 60);
while (($line = fgets(STDIN)) !== false) {
    $args = explode("\t", rtrim($line, "\n"));
    $call = array_shift($args);
    if ($call === 'allowed') {
        $client->allowed(...$args);
    } elseif ($call === 'withdraw') {
        try {
            $evidence = ['method' => 'app', 'source' => $args[2]];
            $client->record($args[0], 'withdrawn', $args[1], $evidence);
        } catch (Consentd\ConsentdError $error) {
            error_log($error->getMessage());
        }
    } elseif ($call === 'compare') {
        $client->compare($args[0], $args[1], true);
        $client->sendComparisons();
    } else {
        echo implode(' ', Consentd\StoredForms::deliver($client, array_chunk($args, 4)));
    }
    echo "\n";
}
