<?php

// This program stores the withdrawals of the customers in its arguments, and delivers all stored
// ones.

declare(strict_types=1);

use Consentd\{Consentd, ConsentdError};

require 'vendor/autoload.php';

/** Stores a withdrawal. The page calls this before it thanks the person. */
function store(PDO $shop, string $customer, string $permission): void
{
    $insert = $shop->prepare('INSERT INTO withdrawals (customer, permission) VALUES (?, ?)');
    $insert->execute([$customer, $permission]);
}

/** Sends the stored withdrawals, and deletes those that consentd has acknowledged. */
function deliver(PDO $shop, Consentd $consentd): void
{
    foreach ($shop->query('SELECT * FROM withdrawals')->fetchAll() as $row) {
        try {
            $consentd->withdraw($row['customer'], $row['permission']);
            $shop->prepare('DELETE FROM withdrawals WHERE id = ?')->execute([$row['id']]);
        } catch (ConsentdError $error) {
            error_log("withdrawal $row[id] is delivered later: {$error->getMessage()}");
        }
    }
}

$consentd = new Consentd('http://127.0.0.1:7436');
$shop = new PDO('sqlite:shop.db'); // the shop's own database
$shop->exec('CREATE TABLE IF NOT EXISTS withdrawals
    (id INTEGER PRIMARY KEY, customer TEXT, permission TEXT)');

foreach (array_slice($argv, 1) as $customer) {
    store($shop, $customer, 'recommendations');
    echo "We choose nothing for you any more.\n";
}

// A real shop runs this loop in a process of its own.
while (true) {
    deliver($shop, $consentd);
    sleep(1);
}
