<?php

require 'outbox.php';

$db = connect();
while (($line = fgets(STDIN)) !== false) {
    $words = explode(' ', rtrim($line, "\n"));
    $customer = array_shift($words);
    $choices = [];
    foreach ($words as $word) {
        $choices[strtok($word, '=')] = str_ends_with($word, '=true');
    }
    if ($choices) {
        store($db, $customer, $choices);
    }

    foreach (pending($db, $customer) as $name => $yes) {
        echo $name, '=', json_encode($yes), ' ';
    }
    echo "\n";
}
