<?php

require 'vendor/autoload.php';

$consentd = new Consentd\Consentd('http://127.0.0.1:7436', timeout: 0.05);

// The user saves their settings.
$consentd->recordForm('user-42', ['recommendations/web' => true, 'statistics' => false],
    reference: 'forms/' . bin2hex(random_bytes(16)), source: 'settings', method: 'web_form',
    submittedAt: new DateTimeImmutable());

// On each request:
if ($consentd->allowed('user-42', 'recommendations/web')) {
    echo "Chosen for you\n";
}

// The settings page shows the current choices.
$current = $consentd->checkAll('user-42', ['recommendations/web', 'statistics']);
echo 'statistics: ', $current['statistics'] ? 'on' : 'off', "\n";

// A ranking service filters its candidates.
echo 'allowed: ', implode(' ', $consentd->filter('recommendations/web', ['user-41', 'user-42'])), "\n";

// The user deletes their account.
$consentd->erase('user-42');
