<?php

// An outbox that delivers submitted forms to consentd, so that the last click always wins.
//
// The application calls store(). Run this file as the worker, in exactly one process.

declare(strict_types=1);

use Consentd\{Consentd, FormError};

require_once 'vendor/autoload.php';

/** Opens the application's own database. */
function connect(): PDO
{
    $db = new PDO('sqlite:shop.db');
    $db->exec('
        CREATE TABLE IF NOT EXISTS forms (
            id INTEGER PRIMARY KEY AUTOINCREMENT, customer TEXT NOT NULL, choices TEXT NOT NULL,
            submitted_at INTEGER NOT NULL, delivered INTEGER NOT NULL DEFAULT 0);
        CREATE INDEX IF NOT EXISTS forms_by_customer ON forms (customer);
        CREATE INDEX IF NOT EXISTS undelivered_forms ON forms (id) WHERE NOT delivered');
    return $db;
}

/**
 * Stores a form. Call this before you confirm the form to the customer.
 *
 * @param array<string, bool> $choices
 */
function store(PDO $db, string $customer, array $choices): void
{
    // A form gets the database's time in Unix milliseconds, and is later than the customer's last
    // form.
    $insert = $db->prepare('
        INSERT INTO forms (customer, choices, submitted_at)
        SELECT :customer, :choices,
            max(round((julianday() - 2440587.5) * 86400000), coalesce(max(submitted_at), 0) + 1)
        FROM forms WHERE customer = :customer');
    $insert->execute(['customer' => $customer, 'choices' => json_encode($choices)]);
}

/**
 * Returns the undelivered choices, which a settings page shows instead of consentd's.
 *
 * @return array<string, bool>
 */
function pending(PDO $db, string $customer): array
{
    $rows = $db->prepare(
        'SELECT choices FROM forms WHERE customer = ? AND NOT delivered ORDER BY id');
    $rows->execute([$customer]);

    $choices = [];
    foreach ($rows as $row) {
        $choices = json_decode($row['choices'], true) + $choices;
    }
    return $choices;
}

/** Sends the undelivered forms in order. Delivered forms stay in the table as the proof. */
function deliver(PDO $db, Consentd $consentd): void
{
    $waiting = []; // customers with an earlier form that must be retried
    $forms = $db->query('SELECT * FROM forms WHERE NOT delivered ORDER BY id')->fetchAll();

    foreach ($forms as ['id' => $id, 'customer' => $customer, 'choices' => $text,
        'submitted_at' => $millis]) {
        $choices = json_decode($text, true);
        if (isset($waiting[$customer])) { // a yes waits for the earlier form, but a no never waits
            $choices = array_filter($choices, fn (mixed $yes): bool => !$yes);
        }

        try {
            $consentd->recordForm(
                $customer, $choices, reference: "forms/$id", source: 'settings', method: 'web_form',
                submittedAt: new DateTimeImmutable(sprintf('@%.3F', $millis / 1000)));
        } catch (FormError $error) {
            error_log("form $id: {$error->getMessage()}");
            if ($error->mustRetry) {
                $waiting[$customer] = true;
            }
        }

        if (!isset($waiting[$customer])) {
            $db->prepare('UPDATE forms SET delivered = 1 WHERE id = ?')->execute([$id]);
        }
    }
}

if (PHP_SAPI === 'cli' && get_included_files()[0] === __FILE__) {
    $db = connect();
    $consentd = new Consentd('http://127.0.0.1:7436');
    while (true) {
        try {
            deliver($db, $consentd);
        } catch (PDOException $error) { // such as a lock that was held for too long
            error_log("outbox failed: {$error->getMessage()}");
        }
        sleep(1);
    }
}
