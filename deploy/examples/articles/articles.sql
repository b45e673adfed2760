CREATE DATABASE news;

CREATE TABLE news.articles (
    id INT AUTO_INCREMENT PRIMARY KEY,
    title VARCHAR(200) NOT NULL,
    editor_notes TEXT
);

INSERT INTO news.articles (title, editor_notes) VALUES
    ('How locks work', 'check the figures'),
    ('Life on a barge', 'too long');
