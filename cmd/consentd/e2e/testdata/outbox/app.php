<?php

require 'outbox.php';

$db = connect();
while (($line = fgets(STDIN)) !== false) {
    $words = explode(' ', rtrim($line, "\n"));
    [$customer, $notice, $token] = array_splice($words, 0, 3);
    $choices = [];
    foreach ($words as $word) {
        [$name, $value] = explode('=', $word);
        $choices[$name] = json_decode($value) ?? $value;
    }
    if ($choices) {
        try {
            store($db, $customer, $choices, (int) $notice, $token);
        } catch (Consentd\ConsentdError) {
            echo 'rejected ';
        }
    }

    foreach (pending($db, $customer) as $name => $yes) {
        echo $name, '=', json_encode($yes), ' ';
    }
    echo "\n";
}
